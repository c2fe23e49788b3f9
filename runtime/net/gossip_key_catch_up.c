/* Gossip keys for a node that missed a key rotation. Such a node cannot gossip, so it never learns
 * the ids of its peers and cannot link to them. Its certificate still proves that it belongs to the
 * cluster, so it dials a known address and requests the keys:
 *
 *     node -- mTLS handshake -->  peer
 *          -- KEYS_REQUEST   -->  the name must match the certificate and must not be revoked
 *          <- KEYS_REPLY     ---  the node checks the peer in the same way, and disconnects
 *
 * A peer of an older version skips the request, and the connection times out. */
#include "base/aes_gcm.h"
#include "base/parse_units.h"
#include "net/net_private.h"
#include "platform/text.h"

void myco_net_request_gossip_keys(struct myco_net *net, const struct myco_addr *addr)
{
    if (net->is_closing || net->tls_context == NULL || net->options.tls_mode == MYCO_TLS_ACCEPT)
        return;
    struct myco__conn *conn = myco__conn_new(net, true);
    conn->requests_keys = true;
    conn->addr = *addr;
    myco__conn_dial(conn);
}

static void send_frame(
    struct myco__conn *conn, enum myco_link_frame type, struct myco_link_keys_frame *keys)
{
    struct myco_buf frame = {0};
    myco_text_copy(keys->name, sizeof keys->name, conn->net->name);
    keys->cluster_hash = conn->net->options.cluster_hash;
    myco_link_put_keys_frame(&frame, type, keys);
    myco__conn_send_frame(conn, &frame);
}

void myco__request_gossip_keys(struct myco__conn *conn)
{
    send_frame(conn, MYCO_LINK_KEYS_REQUEST, &(struct myco_link_keys_frame){.name = ""});
}

static void send_keys(struct myco__conn *conn)
{
    const struct myco_net_options *options = &conn->net->options;
    struct myco_link_keys_frame keys = {.name = ""};
    struct myco_buf text = {0};
    if (options->get_gossip_keys != NULL)
        options->get_gossip_keys(&keys, &text, options->security_data);
    myco__conn_set_state(conn, MYCO__CONN_WAITING); /* It stays open until the peer disconnects. */
    send_frame(conn, MYCO_LINK_KEYS_REPLY, &keys);
    if (text.size > 0) myco_wipe(text.data, text.size);
    myco_buf_free(&text);
}

static enum myco_net_refusal check_keys_frame(const struct myco__conn *conn,
    const struct myco_frame_message *message, struct myco_link_keys_frame *keys)
{
    uint8_t expected_type = conn->requests_keys ? MYCO_LINK_KEYS_REPLY : MYCO_LINK_KEYS_REQUEST;
    if (message->type != expected_type || conn->state != MYCO__CONN_HANDSHAKE ||
        conn->is_outbound != conn->requests_keys ||
        myco_link_decode_keys_frame(keys, message->payload) != 0)
        return MYCO_NET_REFUSED_GARBAGE;
    if (conn->tls == NULL || !myco__tls_has_peer_cert(conn->tls)) return MYCO_NET_REFUSED_GARBAGE;
    if (!myco__tls_peer_has_name(conn->tls, keys->name)) return MYCO_NET_REFUSED_NAME;
    if (!myco__conn_is_trusted(conn, keys->name)) return MYCO_NET_REFUSED_REVOKED;
    if (keys->cluster_hash != conn->net->options.cluster_hash) return MYCO_NET_REFUSED_CLUSTER;
    return MYCO__NO_REFUSAL;
}

bool myco__key_exchange_on_frame(struct myco__conn *conn, const struct myco_frame_message *message)
{
    const struct myco_net_options *options = &conn->net->options;
    if (message->type == MYCO_LINK_GOODBYE) return false;
    if (!conn->requests_keys && message->type != MYCO_LINK_KEYS_REQUEST) return false;
    struct myco_link_keys_frame keys = {.name = ""};
    enum myco_net_refusal refusal = check_keys_frame(conn, message, &keys);
    if (refusal != MYCO__NO_REFUSAL) {
        myco__conn_refuse(conn, refusal,
            "rejected a peer's request for gossip keys, or a peer's reply to such a request");
    } else if (conn->requests_keys) {
        myco__conn_close(conn);
        if (options->on_keys != NULL && !conn->net->is_closing)
            options->on_keys(&keys, options->security_data);
    } else {
        send_keys(conn);
    }
    return true;
}
