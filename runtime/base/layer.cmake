# What everything else stands on: no I/O, no clock (but for the sinks of the log), no Lua, no libuv.
myco_layer(base
  SOURCES err.c assert.c mem.c buf.c reader.c map.c hash.c addr.c text.c log.c log_sink.c log_ring.c fault.c metric.c
  json.c option.c option_args.c option_name.c option_text.c seal.c ca.c cron.c zone.c
  compress.c value.c wrap.c libraries.c locale.c os.c forks.c sigpipe.c secure.c tls_listeners.c digest.c resp.c
  LIBS PkgConfig::MYCO_XXHASH PkgConfig::MYCO_ZSTD OpenSSL::SSL OpenSSL::Crypto Threads::Threads)
