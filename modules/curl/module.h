/* The Lua functions of the curl module. lua/mycorrizal/io/http_client.lua is their only caller. */
#ifndef MYCO_CURL_MODULE_H
#define MYCO_CURL_MODULE_H

#include <lua.h>

/* open() returns a session and a descriptor, or nil, a message and a code. The descriptor becomes
 * readable when the session has work to do. The caller closes it. */
int myco_curl_session_open(lua_State *L);

/* resolve(url [, reference]) returns the absolute URL and its origin (scheme, host and port).
 * It returns nil if the URL is malformed. */
int myco_curl_resolve(lua_State *L);

#endif
