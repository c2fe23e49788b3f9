# An S3 driver on libs3. Debian's 2.0 has only Signature V2. A struct member identifies 4.x (V4, regions, timeouts).
include(CheckStructHasMember)
set(CMAKE_REQUIRED_INCLUDES ${LIBS3_INCLUDE_DIR})
check_struct_has_member("S3BucketContext" authRegion "stdint.h;sys/select.h;libs3.h" MYCO_LIBS3_4)

myco_module(s3-libs3 OWN_PACKAGE
  SOURCES module.c store.c loop.c ../s3/open.c ../s3/url.c ../s3/aws_config.c ../s3/credentials.c
  LIBS PkgConfig::MYCO_UV ${LIBS3_LIBRARY})
target_include_directories(myco_module_s3-libs3 PRIVATE ${LIBS3_INCLUDE_DIR})
if(MYCO_LIBS3_4)
  target_compile_definitions(myco_module_s3-libs3 PRIVATE MYCO_LIBS3_4=1)
endif()
