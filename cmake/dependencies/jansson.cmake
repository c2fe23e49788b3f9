library(ARCHIVE jansson NOTICES LICENSE)
cmake_project(${source} -DJANSSON_BUILD_DOCS=OFF -DJANSSON_EXAMPLES=OFF -DJANSSON_WITHOUT_TESTS=ON)
pkg_config(jansson LIBS -ljansson)
