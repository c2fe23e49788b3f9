myco_module(nats
  SOURCES module.c server.c protocol.c core_publish.c jetstream_publish.c kv_fast_path.c subscriptions.c publisher_stall.c headers.c ../listener/listener.c
    ../listener/client.c ../listener/tls.c ../listener/certificate_reload.c
    websocket.c ../http/request_head.c ../http/response.c ../http/websocket_frames.c
    atomic_publish.c batch.c counter.c advisory_publish.c fast_publish.c purge_fast_path.c reply.c republish.c subject_transform.c
    consumer.c consumer_ack_batch.c consumer_advisories.c consumer_binding.c consumer_feed.c consumer_priority.c consumer_pull.c
    consumer_copies.c consumer_push.c consumer_receivers.c consumer_request.c flat_json.c pull_directory.c
  LIBS PkgConfig::MYCO_UV PkgConfig::MYCO_LUA OpenSSL::SSL OpenSSL::Crypto Threads::Threads)
