/* A host that uses its own Lua, TLS library, zstd and libuv before, beside and after a node that
 * uses all four too. It also calls the functions that the SDK rejects. Usage: own_libraries TLS */
#include <lauxlib.h>
#include <lualib.h>
#include <mycorrizal_lua.h>
#include <mycorrizal_uv.h>
#include <openssl/ssl.h>
#include <stdlib.h>
#include <string.h>
#include <zstd.h>

#define CHECK(condition) ((condition) ? (void)0 : fail(#condition, __LINE__))

int luaopen_mycorrizal(lua_State *L);

static struct myco_err err;
static char text[4096]; /* long enough for a septum to compress it */

static void fail(const char *condition, int line)
{
    fprintf(stderr, "line %d: %s is false; the last error is '%s'\n", line, condition, err.message);
    exit(1);
}

static void use_lua(void)
{
    lua_State *L = luaL_newstate();
    luaL_openlibs(L);
    CHECK(luaL_dostring(L, "return #string.rep('ab', 21)") == 0 && lua_tonumber(L, -1) == 42);
    lua_close(L);
}

static void use_tls(void)
{
    unsigned char digest[EVP_MAX_MD_SIZE];
    CHECK(EVP_Digest("abc", 3, digest, NULL, EVP_sha256(), NULL) == 1);
    CHECK(memcmp(digest, "\xba\x78\x16\xbf", 4) == 0);
    SSL_CTX *context = SSL_CTX_new(TLS_method());
    SSL *session = SSL_new(context);
    BIO *output = BIO_new(BIO_s_mem());
    SSL_set_bio(session, BIO_new(BIO_s_mem()), output);
    CHECK(SSL_get_error(session, SSL_connect(session)) == SSL_ERROR_WANT_READ);
    CHECK(BIO_ctrl_pending(output) > 100); /* the ClientHello */
    SSL_free(session);
    SSL_CTX_free(context);
}

static void use_zstd(void)
{
    char packed[256], unpacked[sizeof text];
    size_t size = ZSTD_compress(packed, sizeof packed, text, sizeof text, 3);
    CHECK(ZSTD_decompress(unpacked, sizeof unpacked, packed, size) == sizeof text);
    CHECK(memcmp(unpacked, text, sizeof text) == 0);
}

static void count_work(uv_work_t *work)
{
    ++*(int *)work->data;
}

static void use_libuv(void)
{
    int count = 0;
    uv_work_t work = {.data = &count};
    CHECK(uv_queue_work(uv_default_loop(), &work, count_work, NULL) == 0);
    CHECK(uv_run(uv_default_loop(), UV_RUN_DEFAULT) == 0 && count == 1);
}

static void use_own_libraries(void)
{
    use_lua();
    use_tls();
    use_zstd();
    use_libuv();
}

static int push_node(lua_State *L)
{
    return myco_push(L, lua_touserdata(L, 1));
}

static void check_raises(lua_CFunction function, struct myco *node)
{
    lua_State *L = luaL_newstate();
    lua_pushcfunction(L, function);
    lua_pushlightuserdata(L, node);
    CHECK(lua_pcall(L, 1, 1, 0) == LUA_ERRRUN);
    CHECK(strstr(lua_tostring(L, -1), "is not available in the SDK"));
    lua_close(L);
}

static void check_rejected_functions(struct myco *node)
{
    struct myco_options options = MYCO_OPTIONS_INIT;
    struct myco *other;
    CHECK(myco_open_uv(&other, uv_default_loop(), &options, NULL) == MYCO_ENOTSUP);
    CHECK(myco_open_uv(&other, uv_default_loop(), &options, &err) == MYCO_ENOTSUP);
    CHECK(err.code == MYCO_ENOTSUP && strstr(err.message, "is not available in the SDK"));
    CHECK(myco_loop(node) == NULL);
    check_raises(push_node, node);
    check_raises(luaopen_mycorrizal, node);
}

static struct myco *open_node(const char *name, const char *listen, const char *tls_directory)
{
    struct myco_options options = MYCO_OPTIONS_INIT;
    struct myco *node;
    char tls[1024];
    snprintf(tls, sizeof tls, "%s/%s", tls_directory, name);
    options.name = name;
    options.listen = listen;
    options.join = "127.0.0.1:7101,127.0.0.1:7102";
    options.expect = 2;
    options.tls = tls;
    options.config = "local septa <const> = {} return { septa = septa }"; /* needs Lua 5.4 */
    ;
    CHECK(myco_open(&node, &options, &err) == 0);
    return node;
}

int main(int argc, char **argv)
{
    struct myco_septum *written, *read;
    struct myco_value value;
    CHECK(argc == 2);
    memset(text, 'a', sizeof text);
    use_own_libraries();

    struct myco *a = open_node("a", "127.0.0.1:7101", argv[1]);
    struct myco *b = open_node("b", "127.0.0.1:7102", argv[1]);
    CHECK(myco_wait_ready(a, 60000, &err) == 0 && myco_wait_ready(b, 60000, &err) == 0);
    CHECK(myco_septum(a, "texts", "kind=durable compression=zstd", &written, &err) == 0);
    CHECK(myco_septum(b, "texts", "kind=durable compression=zstd", &read, &err) == 0);
    use_own_libraries();
    CHECK(myco_put(written, myco_str("k"), myco_bytes(text, sizeof text), NULL, NULL, &err) == 0);
    CHECK(myco_get(read, myco_str("k"), &value, &err) == 0);
    CHECK(value.size == sizeof text && memcmp(value.data, text, sizeof text) == 0);
    myco_value_release(&value);
    check_rejected_functions(a);
    myco_close(b);
    myco_close(a);

    use_own_libraries();
    puts("finished");
}
