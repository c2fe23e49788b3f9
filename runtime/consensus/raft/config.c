/* The Raft configuration: the servers and their roles. libraft's decoder does not check bounds, so
 * a RAFT_CHANGE entry uses this encoding instead, in the log, on disk and on the wire:
 *
 *     u16 count │ count × (u64 id │ u8 role)
 *
 * libraft requires an address per server, so it gets the ID in hex. Routing never uses it. */
#include "consensus/raft/internal.h"

#include "base/assert.h"

const char *myco_role_name(enum myco_role role)
{
    switch (role) {
    case MYCO_ROLE_STANDBY: return "standby";
    case MYCO_ROLE_VOTER: return "voter";
    case MYCO_ROLE_SPARE: return "spare";
    case MYCO_ROLE_NONE: break;
    }
    return "none";
}

_Static_assert((int)MYCO_ROLE_STANDBY == (int)RAFT_STANDBY, "roles");
_Static_assert((int)MYCO_ROLE_VOTER == (int)RAFT_VOTER, "roles");
_Static_assert((int)MYCO_ROLE_SPARE == (int)RAFT_SPARE, "roles");

void myco__raft_config_write(struct myco_buf *buf, const struct myco__raft_config *config)
{
    myco_buf_u16(buf, (uint16_t)config->server_count);
    for (size_t i = 0; i < config->server_count; i++) {
        myco_buf_u64(buf, config->servers[i].id);
        myco_buf_u8(buf, (uint8_t)config->servers[i].role);
    }
}

bool myco__raft_config_is_valid(const struct myco__raft_config *config)
{
    if (config->server_count == 0 || config->server_count > MYCO__RAFT_SERVERS_MAX) return false;
    for (size_t i = 0; i < config->server_count; i++) {
        const struct myco_raft_server *server = &config->servers[i];
        if (server->id == 0 || (unsigned)server->role > MYCO_ROLE_SPARE) return false;
        if (myco_raft_find_role(config->servers, i, server->id) != MYCO_ROLE_NONE) return false;
    }
    return myco__raft_config_voter_count(config) > 0;
}

int myco__raft_config_read(struct myco_slice bytes, struct myco__raft_config *config)
{
    struct myco_reader reader = myco_reader(bytes.data, bytes.size);
    *config = (struct myco__raft_config){.server_count = myco_read_u16(&reader)};
    if (config->server_count > MYCO__RAFT_SERVERS_MAX) return MYCO_EPROTO;
    for (size_t i = 0; i < config->server_count; i++) {
        config->servers[i].id = myco_read_u64(&reader);
        config->servers[i].role = (enum myco_role)myco_read_u8(&reader);
    }
    if (!myco_read_done(&reader) || !myco__raft_config_is_valid(config)) return MYCO_EPROTO;
    return 0;
}

enum myco_role myco__raft_config_role(const struct myco__raft_config *config, uint64_t id)
{
    return myco_raft_find_role(config->servers, config->server_count, id);
}

size_t myco__raft_config_voter_count(const struct myco__raft_config *config)
{
    size_t voter_count = 0;
    for (size_t i = 0; i < config->server_count; i++)
        voter_count += config->servers[i].role == MYCO_ROLE_VOTER;
    return voter_count;
}

void myco__raft_config_to_libraft(
    const struct myco__raft_config *config, struct raft_configuration *raft)
{
    raft_configuration_init(raft);
    for (size_t i = 0; i < config->server_count; i++) {
        const struct myco_raft_server *server = &config->servers[i];
        char address[MYCO__RAFT_ADDRESS_SIZE];
        myco__raft_format_address(server->id, address);
        int code = raft_configuration_add(raft, server->id, address, (int)server->role);
        MYCO_ASSERT(code == 0); /* The configuration is valid. */
    }
}

void myco__raft_config_from_libraft(
    struct myco__raft_config *config, const struct raft_configuration *raft, uint64_t index)
{
    *config = (struct myco__raft_config){.index = index};
    for (unsigned i = 0; i < raft->n && i < MYCO__RAFT_SERVERS_MAX; i++)
        config->servers[config->server_count++] =
            (struct myco_raft_server){raft->servers[i].id, (enum myco_role)raft->servers[i].role};
}

void myco__raft_config_encode(const struct myco__raft_config *config, struct raft_buffer *to)
{
    struct raft_configuration raft;
    myco__raft_config_to_libraft(config, &raft);
    int code = raft_configuration_encode(&raft, to);
    MYCO_ASSERT(code == 0);
    raft_configuration_close(&raft);
}

void myco__raft_change_to_libraft(struct myco_slice body, struct raft_buffer *to)
{
    struct myco__raft_config config;
    int status = myco__raft_config_read(body, &config);
    MYCO_ASSERT(status == 0); /* Entries are validated when they arrive or are loaded. */
    myco__raft_config_encode(&config, to);
}

void myco__raft_change_from_libraft(const struct raft_buffer *body, struct myco_buf *to)
{
    struct raft_configuration raft;
    int code = raft_configuration_decode(body, &raft);
    MYCO_ASSERT(code == 0); /* This node has encoded it. */
    struct myco__raft_config config;
    myco__raft_config_from_libraft(&config, &raft, 0);
    raft_configuration_close(&raft);
    myco__raft_config_write(to, &config);
}
