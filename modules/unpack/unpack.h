/* Compressed files of kinds that few have: what runtime/record/decompress.h needs of each. */
#ifndef MYCO_UNPACK_H
#define MYCO_UNPACK_H

#include "record/decompress.h"

struct rec_unpack *unpack_new_xz(void);
struct rec_unpack *unpack_new_bzip2(void);

#endif
