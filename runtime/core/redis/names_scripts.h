/* Commands of scripts, as names.h has them. */
#ifndef MYCO_CORE_REDIS_NAMES_SCRIPTS_H
#define MYCO_CORE_REDIS_NAMES_SCRIPTS_H

#define REDIS_SCRIPTS(X)     /* the primary runs these */
#define REDIS_SCRIPT_TALK(X) /* the node of the client answers these */

#endif
