/* JetStream's replies bypass the bus. They go to the requesting client's subscriptions that match
 * the reply subject: to each plain one, and to one member of each queue group. */
#include <string.h>

#include "base/hash.h"
#include "nats/nats.h"
#include "stream/subjects.h"

static void record_first_match(void *subscription, void *data)
{
    struct nats_subscription **first = data;
    if (!*first) *first = subscription;
}

/* Returns the number of subscriptions that match `subject`, and sets `*first` to one of them. The
 * subject index is built on demand, and only if the client has subscribed more than once. */
static size_t find_matches(
    struct nats_client *client, struct myco_slice subject, struct nats_subscription **first)
{
    *first = NULL;
    if (!client || !client->subscriptions.count || !subject.size ||
        myco_subject_check_lenient(subject, true, NULL))
        return 0;
    if (client->total_subscribe_count == 1) {
        MYCO_MAP_EACH (struct nats_subscription, candidate, &client->subscriptions)
            if (myco_subject_matches(myco_str(candidate->subject), subject)) *first = candidate;
        return *first != NULL;
    }
    if (!client->subject_index) {
        client->subject_index = myco_trie_new();
        MYCO_MAP_EACH (struct nats_subscription, subscription, &client->subscriptions)
            myco_trie_add(client->subject_index, myco_str(subscription->subject), subscription);
    }
    return myco_trie_match(client->subject_index, subject, record_first_match, first);
}

struct nats_subscription *nats_match_subscription(
    struct nats_client *client, struct myco_slice subject)
{
    struct nats_subscription *first_match;
    find_matches(client, subject, &first_match);
    return first_match;
}

/* Adds a subscription to the map of recipients. The members of a queue group share one key, whose
 * lowest bit distinguishes groups from plain subscriptions. */
static void add_recipient(void *value, void *recipients)
{
    struct nats_subscription *subscription = value;
    bool is_in_queue_group = *subscription->queue_group;
    const char *name = is_in_queue_group ? subscription->queue_group : subscription->sid;
    myco_map_put(recipients, myco_hash(name, strlen(name)) << 1 | is_in_queue_group, subscription);
}

/* Collects the recipients before sending, because a delivery can end any of the subscriptions. */
static void deliver_to_all(struct nats_client *client, struct myco_slice subject,
    const struct myco_msg *msg, struct myco_slice headers)
{
    struct myco_map recipients = {0};
    myco_trie_match(client->subject_index, subject, add_recipient, &recipients);
    MYCO_MAP_EACH (struct nats_subscription, subscription, &recipients)
        if (!client->conn.is_closed) nats_deliver(subscription, msg, headers);
    myco_map_free(&recipients);
}

size_t nats_reply_on_subject(struct nats_client *client, struct myco_slice subject,
    const struct myco_msg *msg, struct myco_slice headers)
{
    struct nats_subscription *first;
    size_t match_count = find_matches(client, subject, &first);
    if (match_count == 1) nats_deliver(first, msg, headers);
    if (match_count > 1) deliver_to_all(client, subject, msg, headers);
    return match_count;
}

void nats_reply(struct nats_client *client, const struct myco_msg *msg, struct myco_slice headers)
{
    nats_reply_on_subject(client, msg->subject, msg, headers);
}
