/* Tests that a listener uses OpenSSL only while fork() is deferred. OpenSSL's allocations show when
 * it runs, and the linker's option --wrap shows the blocks of MYCO_DEFER_FORK(). */
#include <openssl/crypto.h>

#include "base/tls_session.h"
#include "listener/tls.h"
#include "net/certificate_kit.h"
#include "tap.h"

int __wrap_myco__defer_fork(void);
void __wrap_myco__allow_fork(const int *unused);

static unsigned depth, unguarded_count;

int __wrap_myco__defer_fork(void)
{
    depth++;
    return 0;
}

void __wrap_myco__allow_fork(const int *unused)
{
    (void)unused;
    depth--;
}

static void *allocate(size_t size, const char *file, int line)
{
    (void)file, (void)line;
    unguarded_count += depth == 0;
    return malloc(size);
}

static void install_allocator(void)
{
    if (!CRYPTO_set_mem_functions(allocate, NULL, NULL)) abort();
}

/* It must precede the library's constructor. */
static void (*constructor)(void)
    __attribute__((section(".init_array.00100"), used)) = install_allocator;

int main(void)
{
    struct kit_ca ca;
    struct myco_err err;
    struct myco_tls_session *client;
    struct myco_tls_session_state state;
    struct myco_buf to_server = {0}, to_client = {0}, plain = {0};
    char certificate[160], key[160], ca_path[160];
    kit_ca_open(&ca);
    kit_install_new("tls", &ca, "server");
    kit_ca_close(&ca);
    unguarded_count = 0;
    struct myco_pem_files files = {.ca_path = kit_path("tls/ca.pem", ca_path)};
    struct listener_tls *tls = listener_tls_new(
        kit_path("tls/node.pem", certificate), kit_path("tls/node.key", key), NULL, &err);
    if (!tls || myco_tls_session_connect("server", &files, &client, &err)) bail_out("no TLS");
    struct listener_tls_session *server = listener_session_new(tls);
    for (int round = 0; round < 2; round++) {
        myco_buf_clear(&to_server);
        if (myco_tls_session_decrypt_encrypt(client, myco_buf_as_slice(&to_client), myco_str(""),
                &to_server, &plain, &state, &err) ||
            !listener_session_receive(server, myco_buf_as_slice(&to_server), &plain, &to_client))
            bail_out("the handshake failed");
    }
    ok(listener_session_send(server, myco_str("hello"), &to_client), "the listener sends data");
    listener_session_shut_down(server, &to_client);
    listener_session_free(server);
    myco_tls_session_free(client);
    listener_tls_free(tls);
    is_int(unguarded_count, 0, "fork() is deferred whenever OpenSSL runs");
    myco_buf_free(&to_server);
    myco_buf_free(&to_client);
    myco_buf_free(&plain);
    return plan_done();
}
