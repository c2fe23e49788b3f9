/* How threads other than the loop's send to a peer: they write to its connection themselves, and so
 * wake no loop for it. For questions that may be asked again: what goes wrong in here is found out
 * by the loop, later. See direct_send.c. */
#ifndef MYCO_NET_LINES_H
#define MYCO_NET_LINES_H

#include <stdbool.h>
#include <stdint.h>

#include "base/buf.h"

#define MYCO_LINE_MESSAGE_MAX 4096 /* payload; larger ones are the loop's */

/* Given to a net in its options, and freed after it, when no thread can be in here any more. */
struct myco_lines;
struct myco_lines *myco_lines_new(void);
void myco_lines_free(struct myco_lines *lines);

/* Writes a message to a peer, in the data lane, past what waits there. Any thread; never waits for
 * the network. false: the loop has to be asked, and the message may arrive all the same. */
bool myco_line_send(
    struct myco_lines *lines, uint64_t peer, uint8_t type, struct myco_slice payload);

#endif
