# The connector's module is named `bucket`, because lib/mycorrizal/s3.so is the node's object store driver.
myco_module(bucket
  SOURCES module.c request_thread.c ../../s3/url.c ../../s3/aws_config.c ../../s3/credentials.c
    ../../s3/credential_services.c ../../s3/temporary_credentials.c ../../s3/store.c
    ../../s3/request.c ../../s3/multipart_upload.c ../../s3/signature_v4.c ../../s3/xml.c ../../curl/client.c ../../curl/uv_client.c
  LIBS PkgConfig::MYCO_UV PkgConfig::MYCO_CURL PkgConfig::MYCO_EXPAT PkgConfig::MYCO_LUA OpenSSL::Crypto
    Threads::Threads)
