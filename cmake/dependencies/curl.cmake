library(ARCHIVE curl NEEDS openssl zlib NOTICES COPYING)
set(options "")
if(SDK) # Without CA locations of its own, libcurl uses those of OpenSSL, as runtime/base/system_files.c expects.
  set(options -DCURL_CA_BUNDLE=none -DCURL_CA_PATH=none -DCURL_CA_FALLBACK=ON -DCURL_DISABLE_OPENSSL_AUTO_LOAD_CONFIG=ON)
  foreach(unused ALTSVC AWS BINDLOCAL COOKIES DOH HSTS MIME NETRC WEBSOCKETS)
    list(APPEND options -DCURL_DISABLE_${unused}=ON)
  endforeach()
elseif(darwin)
  set(options -DCURL_CA_BUNDLE=/etc/ssl/cert.pem -DCURL_CA_PATH=none)
endif()
if(darwin)
  list(APPEND options -DHAVE_PIPE2=OFF) # pipe2() needs macOS 27.
  if(NOT CMAKE_HOST_APPLE) # IPv6 needs Apple's framework SystemConfiguration.
    list(APPEND options -DENABLE_IPV6=OFF)
  endif()
endif()
cmake_project(${source} -DBUILD_SHARED_LIBS=${is_shared} -DBUILD_CURL_EXE=OFF -DBUILD_EXAMPLES=OFF -DBUILD_LIBCURL_DOCS=OFF
  -DBUILD_MISC_DOCS=OFF
  -DENABLE_CURL_MANUAL=OFF -DPICKY_COMPILER=OFF -DCMAKE_UNITY_BUILD=ON -DCMAKE_UNITY_BUILD_BATCH_SIZE=0 -DHTTP_ONLY=ON -DCURL_USE_OPENSSL=ON
  -DOPENSSL_ROOT_DIR=${PREFIX} -DCURL_DISABLE_NTLM=ON -DCURL_DISABLE_CA_SEARCH=ON -DCURL_USE_LIBPSL=OFF -DCURL_USE_LIBSSH2=OFF
  -DUSE_NGHTTP2=OFF -DUSE_LIBIDN2=OFF -DIMPORT_LIB_SUFFIX= -DCURL_BROTLI=OFF -DCURL_ZSTD=OFF ${options})
if(SDK)
  pkg_config(libcurl CFLAGS -DCURL_STATICLIB LIBS -lcurl)
else()
  pkg_config(libcurl LIBS -lcurl)
endif()
