/* NATS over WebSocket. After the HTTP upgrade, the payloads of the frames form one byte stream in
 * each direction, so a frame can hold several commands or a part of one. */
#ifndef MYCO_MODULES_NATS_WEBSOCKET_H
#define MYCO_MODULES_NATS_WEBSOCKET_H

#include "listener/listener.h"

extern const struct door_framing nats_websocket_framing;

#endif
