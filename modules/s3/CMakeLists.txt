myco_module(s3
  SOURCES open.c module.c url.c aws_config.c credentials.c credential_services.c temporary_credentials.c store.c request.c
    multipart_upload.c signature_v4.c xml.c ../curl/client.c ../curl/uv_client.c
  LIBS PkgConfig::MYCO_UV PkgConfig::MYCO_CURL PkgConfig::MYCO_EXPAT OpenSSL::Crypto)
