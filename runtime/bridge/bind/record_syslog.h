/* The function syslog_lines() of mycorrizal.core. */
#ifndef MYCO_BRIDGE_BIND_RECORD_SYSLOG_H
#define MYCO_BRIDGE_BIND_RECORD_SYSLOG_H

#include <lauxlib.h>

extern const luaL_Reg myco__bind_syslog[];

#endif
