library(ARCHIVE "(lib)?expat" NOTICES COPYING expat/COPYING)
if(EXISTS ${source}/expat) # An archive of the whole repository.
  string(APPEND source /expat)
endif()
cmake_project(${source} -DEXPAT_SHARED_LIBS=OFF -DEXPAT_BUILD_TOOLS=OFF -DEXPAT_BUILD_EXAMPLES=OFF -DEXPAT_BUILD_TESTS=OFF
  -DEXPAT_BUILD_DOCS=OFF -DEXPAT_BUILD_PKGCONFIG=OFF)
pkg_config(expat CFLAGS -DXML_STATIC LIBS -lexpat)
