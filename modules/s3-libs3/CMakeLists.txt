# S3 by libs3. Debian has 2.0: Signature V2. 4.x (V4, regions, time-outs) is recognised by its structures.
include(CheckStructHasMember)
set(CMAKE_REQUIRED_INCLUDES ${LIBS3_INCLUDE_DIR})
check_struct_has_member("S3BucketContext" authRegion "stdint.h;sys/select.h;libs3.h" MYCO_LIBS3_4)

myco_module(s3-libs3 OWN_PACKAGE
  SOURCES module.c store.c loop.c ../s3/open.c ../s3/url.c ../s3/credentials.c
  LIBS PkgConfig::MYCO_UV ${LIBS3_LIBRARY})
target_include_directories(myco_module_s3-libs3 PRIVATE ${LIBS3_INCLUDE_DIR})
if(MYCO_LIBS3_4)
  target_compile_definitions(myco_module_s3-libs3 PRIVATE MYCO_LIBS3_4=1)
endif()
