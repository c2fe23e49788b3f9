/* Catches: a request that a reverse proxy could interpret differently (request smuggling), a body
 * whose end is missed, a path that reaches the wrong route, and a renewed certificate that is not
 * presented. */
#include <stdlib.h>

#include "base/mem.h"
#include "http/request_body.h"
#include "http/route.h"
#include "http/server.h"
#include "listener/certificate_reload.h"
#include "net/certificate_kit.h"
#include "tap.h"

/* ── Stubs for the server's functions ── */

void http_server_ref(struct http_server *server)
{
    (void)server;
}

void http_server_unref(struct http_server *server)
{
    (void)server;
}

bool http_server_add_buffered(struct http_server *server, ptrdiff_t size)
{
    (void)server, (void)size;
    return true;
}

void http_server_post_output(struct http_server *server, struct http_output *output)
{
    (void)server;
    http_output_free(output);
}

void http_send_error(struct http_exchange *exchange, int status, const char *detail)
{
    (void)exchange, (void)status, (void)detail;
}

/* ── Request lines and headers ── */

static int status_of(const char *request, struct http_head *head, char *text, size_t size_max)
{
    struct http_rejection refusal = {0};
    size_t looked = 0, size = strlen(request);
    if (size > size_max) bail_out("a request is too long for the test");
    memcpy(text, request, size); /* NOLINT(bugprone-not-null-terminated-result): it is no string */
    size_t end = http_head_find_end((uint8_t *)text, size, &looked, &refusal);
    if (end && http_head_parse(head, text, end, &refusal)) return 0;
    return refusal.status ? refusal.status : -1;
}

static bool is(struct myco_slice text, const char *word)
{
    return text.size == strlen(word) && memcmp(text.data, word, text.size) == 0;
}

static void good_heads(void)
{
    char text[500];
    struct http_head head = {0};
    is_int(
        status_of(
            "POST /a%20b?c=d HTTP/1.1\r\nHost: x\r\nX-Name: \t a b \r\nContent-Length: 12\r\n\r\n",
            &head, text, sizeof text),
        0, "a valid request is parsed");
    ok(is(head.method, "POST") && is(head.path, "/a%20b") && is(head.query, "c=d"),
        "the request line is split into method, path and query");
    ok(is(http_head_get_field(&head, "x-name"), "a b"),
        "a header is found in any case, and its value is trimmed");
    ok(!http_head_get_field(&head, "x-nam").data, "a prefix of a header's name finds nothing");
    ok(head.content_length == 12 && head.keep_alive && !head.is_chunked,
        "Content-Length is parsed, and HTTP/1.1 defaults to keep-alive");
    status_of("GET http://h:80/p HTTP/1.1\r\nHost: x\r\nConnection: x, Close\r\n\r\n", &head, text,
        sizeof text);
    ok(is(head.path, "/p") && !head.keep_alive, "an absolute URL and Connection: close are parsed");
    is_int(status_of("GET / HTTP/1.0\r\n\r\n", &head, text, sizeof text), 0,
        "an HTTP/1.0 request needs no Host header");
    ok(head.is_http_1_0 && !head.keep_alive, "HTTP/1.0 does not default to keep-alive");
    is_int(status_of("GET / HTTP/1.1\r\nHost: x\r\n", &head, text, sizeof text), -1,
        "incomplete headers are neither accepted nor rejected");
}

static void bad_heads(void)
{
    static const struct {
        int status;
        const char *request;
    } wrong[] = {
        {400, "\x16\x03\x01"},
        {400, "hello\r\n\r\n"},
        {400, "GET / HTTP/1.1\nHost: x\n\n"},
        {400, "GET /\r\n\r\n"},
        {505, "GET / HTTP/2.0\r\n\r\n"},
        {400, "GET x HTTP/1.1\r\nHost: x\r\n\r\n"},
        {400, "GET / HTTP/1.1\r\n\r\n"},
        {400, "GET / HTTP/1.1\r\nHost: x\r\nHost: y\r\n\r\n"},
        {400, "GET / HTTP/1.1\r\nHost: x\r\nName : y\r\n\r\n"},
        {400, "GET / HTTP/1.1\r\nHost: x\r\nName: y\r\n folded\r\n\r\n"},
        {400, "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\nContent-Length: 5\r\n\r\n"},
        {400, "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: +5\r\n\r\n"},
        {400, "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\nTransfer-Encoding: "
              "chunked\r\n\r\n"},
        {501, "POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: gzip, chunked\r\n\r\n"},
        {400, "POST / HTTP/1.0\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n"},
        {417, "GET / HTTP/1.1\r\nHost: x\r\nExpect: cake\r\n\r\n"},
    };
    char text[500];
    struct http_head head = {0};
    for (size_t i = 0; i < sizeof wrong / sizeof *wrong; i++)
        is_int(status_of(wrong[i].request, &head, text, sizeof text), wrong[i].status,
            "invalid request %zu is rejected with the expected status", i);
}

/* ── Bodies ── */

static void bodies(void)
{
    static const char chunks[] = "4;x=y\r\nWiki\r\n00A\r\n0123456789\r\n0\r\nA: b\r\n\r\nGET";
    struct http_head head = {.is_chunked = true};
    struct http_rejection refusal = {0};
    struct http_body body;
    for (size_t cut = 0; cut <= sizeof chunks - 1; cut++) {
        struct myco_buf into = {0};
        http_body_begin(&body, &head);
        size_t taken = http_body_parse(&body, (struct myco_slice){chunks, cut}, &into, &refusal);
        taken += http_body_parse(
            &body, (struct myco_slice){chunks + taken, sizeof chunks - 1 - taken}, &into, &refusal);
        if (taken != sizeof chunks - 4 || !is(myco_buf_as_slice(&into), "Wiki0123456789"))
            ok(false, "a chunked body is decoded when the first read ends at byte %zu", cut);
        myco_buf_free(&into);
    }
    is_int(body.state, HTTP_BODY_DONE, "a chunked body is decoded wherever the reads are split");
    static const char *const wrong[] = {
        "x\r\n", "\r\n", "4\nWiki", "1\r\nab\r\n", "11112222333344445\r\n"};
    for (size_t i = 0; i < sizeof wrong / sizeof *wrong; i++) {
        struct myco_buf into = {0};
        refusal.status = 0;
        http_body_begin(&body, &head);
        http_body_parse(&body, myco_str(wrong[i]), &into, &refusal);
        is_int(refusal.status, 400, "invalid chunked body %zu is rejected with 400", i);
        myco_buf_free(&into);
    }
}

/* ── Routes ── */

static void paths(void)
{
    static const struct {
        const char *pattern, *path;
        bool matches;
    } cases[] = {
        {"/hooks/github", "/hooks/github", true},
        {"/hooks/github", "/hooks/git%68ub", true},
        {"/hooks/github", "/hooks/github/", false},
        {"/hooks/github", "/hooks/githu", false},
        {"/hooks/:name", "/hooks/x", true},
        {"/hooks/:name", "/hooks/", false},
        {"/hooks/:name", "/hooks/x/y", false},
        {"/hooks/:name", "/hooks/x%2Fy", true},
        {"/hooks/:name/on", "/hooks/x/on", true},
        {"/files/*path", "/files/a/b/c", true},
        {"/files/*path", "/files/", true},
        {"/files/*path", "/files", false},
        {"/a/b", "/a%2Fb", false},
        {"/", "/", true},
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct myco_slice path = myco_bytes(cases[i].path, strlen(cases[i].path));
        is_int(http_route_matches(cases[i].pattern, path), cases[i].matches,
            "the route pattern %s is compared with the path %s", cases[i].pattern, cases[i].path);
    }
}

/* ── Certificates ── */

/* The most specific route pattern wins, regardless of the order in which routes were added. */
static void narrow_paths(void)
{
    static char get[] = "GET", patterns[][16] = {"/*rest", "/a/:name", "/a", "/:any/b", "/a/b"};
    static const char *const asked[][2] = {{"/a/b", "/a/b"}, {"/a/c", "/a/:name"}, {"/a", "/a"},
        {"/x/b", "/:any/b"}, {"/x/y", "/*rest"}};
    struct http_route routes[5] = {0}, *all = NULL;
    struct myco_buf methods = {0};
    for (size_t i = 0; i < 5; i++) {
        routes[i].method = get;
        routes[i].pattern = patterns[i];
        ok(http_route_add(&all, &routes[i]), "the route %s is added", patterns[i]);
    }
    struct http_route again = {.method = get, .pattern = patterns[2]};
    ok(!http_route_add(&all, &again), "a duplicate of the route %s is rejected", patterns[2]);
    for (size_t i = 0; i < 5; i++) {
        struct http_head head = {.method = myco_str("GET"), .path = myco_str(asked[i][0])};
        const struct http_route *found = http_route_find(all, &head, &methods);
        is_str(found ? found->pattern : "none", asked[i][1], "%s", asked[i][0]);
    }
    myco_buf_free(&methods);
}

static void is_shown(SSL_CTX *tls, const char *name)
{
    char found[80] = "";
    X509_NAME *subject = X509_get_subject_name(SSL_CTX_get0_certificate(tls));
    X509_NAME_get_text_by_NID(subject, NID_commonName, found, sizeof found);
    is_str(found, name, "the server presents the certificate named %s", name);
}

static void certificates(void)
{
    char file[160], key[160];
    struct myco_err err = {0};
    struct kit_ca ca;
    kit_ca_open(&ca);
    kit_path("tls/node.pem", file);
    kit_path("tls/node.key", key);
    struct http_certificate certificate = {.file = file, .key = key};
    SSL_CTX *tls = SSL_CTX_new(TLS_server_method());
    is_int(http_certificate_load(&certificate, tls, &err), MYCO_ENOTFOUND, "%s", err.message);
    kit_install_new("tls", &ca, "one");
    is_int(http_certificate_load(&certificate, tls, &err), 0, "a valid certificate is loaded");
    is_shown(tls, "one");
    kit_install_new("tls", &ca, "two");
    certificate.modified_s--; /* Makes the new file look newer than the loaded one. */
    is_int(http_certificate_renew(&certificate, tls, &err), 0,
        "the certificate file is not checked again within a minute");
    is_shown(tls, "one");
    certificate.last_check_time_s = 0;
    is_int(http_certificate_renew(&certificate, tls, &err), 0,
        "the certificate is reloaded after a minute");
    is_shown(tls, "two");
    kit_write_file(key, "");
    certificate.last_check_time_s = 0;
    certificate.modified_s--;
    is_int(http_certificate_renew(&certificate, tls, &err), MYCO_EINVAL, "%s", err.message);
    is_shown(tls, "two");
    SSL_CTX_free(tls);
    kit_ca_close(&ca);
}

int main(void)
{
    good_heads();
    bad_heads();
    bodies();
    paths();
    narrow_paths();
    certificates();
    return plan_done();
}
