/* Catches: a request that fails while the store is only busy, or is retried forever; a request that
 * is not corrected after the store reports another time or region; corrupt bytes that are accepted;
 * and parts of a multipart upload that are left behind. The store's responses are scripted, and
 * time is virtual. */
#include "base/err.h"
#include "base/mem.h"
#include "env/sim/sim.h"
#include "object_conformance.h"
#include "s3/store.h"
#include "tap.h"

enum { ANSWERS_MAX = 64 };

/* A scripted response. If `error` is set instead of a status, the request fails without a
 * response. */
struct script {
    int status, error;
    const char *body, *date, *hash, *etag, *range, *type, *other_header;
    bool lacks_etag;
};

struct fake {
    struct myco_http base;
    struct myco_env *env;
    const struct script *script; /* The last response repeats forever. */
    unsigned script_count, said;
    struct {
        char line[256], date[32], authorization[512], token[64], checksum[64], absent[8];
        bool mixed; /* The request had both x-amz- and x-goog- headers. */
        uint64_t at_ms;
    } seen[ANSWERS_MAX];
    unsigned credentials_asked;
    bool no_credentials; /* Every request for credentials after the first fails. */
};

struct pending {
    struct fake *fake;
    struct myco_timer timer;
    const struct script *script;
    myco_http_cb cb;
    void *data;
    struct myco_http_response answer;
};

static const char *fake_header(const struct myco_http_response *answer, const char *name)
{
    const struct pending *pending = MYCO_CONTAINER(answer, struct pending, answer);
    if (strcmp(name, "Date") == 0) return pending->script->date;
    if (strcmp(name, "ETag") == 0 && !pending->script->lacks_etag)
        return pending->script->etag != NULL ? pending->script->etag : "\"0\"";
    if (strcmp(name, "x-amz-meta-myco-sha256") == 0) return pending->script->hash;
    if (strcmp(name, "Content-Range") == 0) return pending->script->range;
    if (strcmp(name, "Content-Type") == 0) return pending->script->type;
    const char *other_header = pending->script->other_header;
    if (other_header != NULL && strcmp(name, other_header) == 0) return "1";
    return NULL;
}

static void fake_answer(void *data)
{
    struct pending *pending = data;
    struct myco_buf body = {0};
    const struct script *script = pending->script;
    if (script->body != NULL) myco_buf_bytes(&body, script->body, strlen(script->body));
    pending->answer = (struct myco_http_response){.status = script->status,
        .error = script->error,
        .message = "as the script says",
        .body = &body,
        .header = fake_header};
    pending->cb(&pending->answer, pending->data);
    myco_buf_free(&body);
    myco_free(pending);
}

static const char *header_of(const struct myco_http_request *request, const char *name)
{
    for (size_t i = 0; i < request->header_count; i++)
        if (strcmp(request->headers[i].name, name) == 0) return request->headers[i].value;
    return "";
}

static bool speaks(const struct myco_http_request *request, const char *prefix)
{
    bool found = false;
    for (size_t i = 0; i < request->header_count; i++)
        found |= strncmp(request->headers[i].name, prefix, strlen(prefix)) == 0;
    return found;
}

static void *fake_send(
    struct myco_http *base, const struct myco_http_request *request, myco_http_cb cb, void *data)
{
    struct fake *fake = MYCO_CONTAINER(base, struct fake, base);
    struct pending *pending = myco_alloc(sizeof(*pending));
    unsigned turn = fake->said++;
    if (turn < ANSWERS_MAX) {
        snprintf(fake->seen[turn].line, sizeof(fake->seen[turn].line), "%s %s", request->method,
            request->url);
        snprintf(fake->seen[turn].date, sizeof(fake->seen[turn].date), "%s",
            header_of(request, "x-amz-date"));
        snprintf(fake->seen[turn].authorization, sizeof(fake->seen[turn].authorization), "%s",
            header_of(request, "Authorization"));
        snprintf(fake->seen[turn].token, sizeof(fake->seen[turn].token), "%s",
            header_of(request, "x-amz-security-token"));
        snprintf(fake->seen[turn].checksum, sizeof(fake->seen[turn].checksum), "%s",
            header_of(request, "x-amz-checksum-sha256"));
        snprintf(fake->seen[turn].absent, sizeof(fake->seen[turn].absent), "%s",
            header_of(request, "x-goog-if-generation-match"));
        fake->seen[turn].mixed = speaks(request, "x-amz-") && speaks(request, "x-goog-");
        fake->seen[turn].at_ms = myco_now_ms(fake->env);
    }
    pending->fake = fake;
    pending->script = &fake->script[turn < fake->script_count ? turn : fake->script_count - 1];
    pending->cb = cb;
    pending->data = data;
    myco_timer_init(&pending->timer, fake->env, fake_answer, pending);
    myco_timer_start(&pending->timer, 10, 0);
    return pending;
}

static void fake_cancel(struct myco_http *http, void *handle)
{
    struct pending *pending = handle;
    (void)http;
    myco_timer_stop(&pending->timer);
    myco_free(pending);
}

static const struct myco_http_ops fake_ops = {.send = fake_send, .cancel = fake_cancel};

static int give_credentials(struct myco_s3_credentials *out, struct myco_err *err, void *data)
{
    struct fake *fake = data;
    char token[32];
    if (fake->credentials_asked > 0 && fake->no_credentials)
        return myco_err(err, MYCO_EDENIED, "half written");
    memset(out, 0, sizeof(*out));
    strcpy(out->key_id, "key");
    strcpy(out->secret, "secret");
    snprintf(token, sizeof(token), "token-%u", ++fake->credentials_asked);
    out->token = myco_strdup(token);
    return 0;
}

static bool is_done(void *data)
{
    return *(bool *)data;
}

static bool wait_done(bool *done, void *data)
{
    return myco_sim_run_until(data, is_done, done, 600000);
}

/* Runs `test` against an S3 store whose fake server replies with the responses of `script`. */
static void with(const struct script *script, unsigned script_count,
    void (*test)(struct conformance *run, struct fake *fake))
{
    struct myco_sim_options options;
    myco_sim_options_init(&options, 7, 1);
    struct myco_sim *sim = myco_sim_new(&options);
    myco_sim_start(sim, 0);
    struct fake fake = {.base.ops = &fake_ops,
        .env = myco_sim_env(sim, 0),
        .script = script,
        .script_count = script_count};
    struct myco_s3_options s3 = {.http = &fake.base,
        .endpoint = "http://s3.example:9000",
        .bucket = "b",
        .prefix = "p",
        .region = "us-east-1",
        .path_style = true,
        .credentials = give_credentials,
        .credentials_data = &fake};
    struct conformance run = {.wait = wait_done, .data = sim};
    struct myco_err err;
    if (myco_s3_store_open(fake.env, &s3, &run.store, &err) != 0) bail_out("%s", err.message);
    test(&run, &fake);
    run.store->ops->close(run.store);
    myco_sim_free(sim);
}

#define ERROR(code) "<Error><Code>" code "</Code><Message>m</Message></Error>"
#define COMPLETED                                                                                  \
    "<CompleteMultipartUploadResult><ETag>\"1-3\"</ETag></CompleteMultipartUploadResult>"
#define LISTING(key)       "<ListBucketResult><Contents><Key>" key "</Key></Contents></ListBucketResult>"
#define LARGE_HASH         "c4d13806acc56806fcb1a84ebb1737df394a4d6a07b28789c7b932f2073013b1"
#define WITH(script, test) with(script, sizeof(script) / sizeof(script[0]), test)

static void busy(struct conformance *run, struct fake *fake)
{
    struct conformance_answer answer = {0};
    is_int(conformance_put(run, &answer, "k", myco_str("v"), 0), 0,
        "a put succeeds after temporary errors");
    is_int(fake->said, 6, "the put is retried after each of five temporary errors");
    is_str(fake->seen[0].line, "PUT http://s3.example:9000/b/p/k",
        "a path-style URL has the bucket in its path");
    is_str(fake->seen[0].checksum, "TJRIXgwhrmxBzh3+e2v6zupato5AokdvUCCOUm9QYIA=",
        "a put has the checksum header that Object Lock requires");
    uint64_t first = fake->seen[1].at_ms - fake->seen[0].at_ms;
    uint64_t last = fake->seen[5].at_ms - fake->seen[4].at_ms;
    ok(first <= 220 && last <= 3300, "the retry delays are bounded: %llu, %llu ms",
        (unsigned long long)first, (unsigned long long)last);
    conformance_reset(&answer);
}

static void busy_for_ever(struct conformance *run, struct fake *fake)
{
    struct conformance_answer answer = {0};
    is_int(conformance_get(run, &answer, "k", 0, 0), MYCO_EUNAVAILABLE,
        "a get fails with EUNAVAILABLE if the store stays busy");
    is_int(fake->said, 6, "the get fails after six attempts");
    ok(strstr(answer.message, "503 SlowDown") != NULL && strstr(answer.message, "p/k") != NULL,
        "the error names the status and the key: %s", answer.message);
    is_int(answer.calls, 1, "the callback runs once");
    conformance_reset(&answer);
}

static void no_retry(struct conformance *run, struct fake *fake)
{
    struct conformance_answer answer = {0};
    is_int(conformance_put(run, &answer, "k", myco_str("v"), MYCO_OBJECT_IF_ABSENT), MYCO_EEXISTS,
        "status 412 becomes EEXISTS");
    is_int(conformance_get(run, &answer, "k", 0, 0), MYCO_EDENIED, "status 403 becomes EDENIED");
    is_int(conformance_list(run, &answer, "x"), MYCO_EINVAL, "a missing bucket becomes EINVAL");
    ok(strstr(answer.message, "NoSuchBucket") != NULL,
        "the error names the missing bucket as its cause: %s", answer.message);
    is_int(conformance_get(run, &answer, "k", 7, 0), 0, "a get of a range beyond the end succeeds");
    is_int(answer.bytes.size, 0, "a range beyond the end has no bytes");
    is_int(conformance_put(run, &answer, "k", myco_str("v"), 0), MYCO_ENOSPC,
        "an exceeded quota becomes ENOSPC");
    is_int(conformance_put(run, &answer, "k", myco_str("v"), 0), MYCO_ENOSPC,
        "MinIO's quota error becomes ENOSPC");
    is_int(fake->said, 6, "permanent errors are not retried");
    conformance_reset(&answer);
}

/* The responses come from a proxy, or from a store whose 404 has no error code. */
static void behind_proxy(struct conformance *run, struct fake *fake)
{
    struct conformance_answer answer = {0};
    is_int(conformance_get(run, &answer, "k", 0, 0), MYCO_EUNAVAILABLE,
        "a bare 404 proves nothing if the listing also gets one");
    is_int(conformance_get(run, &answer, "k", 0, 0), MYCO_EUNAVAILABLE,
        "a bare 404 proves nothing if the object is listed");
    is_int(conformance_get(run, &answer, "k", 0, 0), MYCO_ENOTFOUND,
        "an object is missing if the listing confirms a bare 404");
    is_int(conformance_get(run, &answer, "k", 0, 0), MYCO_ENOTFOUND, "NoSuchKey needs no listing");
    is_int(conformance_get(run, &answer, "k", 0, 0), MYCO_EUNAVAILABLE,
        "a web page with status 200 is not the object");
    is_int(conformance_put(run, &answer, "k", myco_str("v"), 0), MYCO_EUNAVAILABLE,
        "a web page with status 200 does not confirm a put");
    is_int(conformance_put(run, &answer, "k", myco_str("v"), 0), MYCO_EUNAVAILABLE,
        "a text without an ETag does not confirm a put");
    is_int(conformance_put(run, &answer, "k", myco_str("v"), 0), MYCO_EUNAVAILABLE,
        "an empty response without an ETag does not confirm a put");
    is_int(conformance_get(run, &answer, "k", 0, 0), MYCO_EUNAVAILABLE,
        "an empty response without an ETag is not the object");
    is_int(conformance_put(run, &answer, "k", myco_str("v"), 0), 0, "a request ID confirms a put");
    is_int(conformance_put(run, &answer, "k", myco_str("v"), 0), 0, "an E-Tag confirms a put");
    is_int(fake->said, fake->script_count, "only a bare 404 causes a listing");
    conformance_reset(&answer);
}

/* Each response has a successful or an expected status, but is not the result of the request. */
static void misleading(struct conformance *run, struct fake *fake)
{
    struct conformance_answer answer = {0};
    is_int(conformance_get(run, &answer, "k", 0, 0), 0, "a store may omit all of its headers");
    is_int(conformance_get(run, &answer, "k", 0, 0), MYCO_EUNAVAILABLE,
        "a message without any header of a store is not the object");
    is_int(conformance_get(run, &answer, "k", 0, 0), MYCO_EUNAVAILABLE,
        "a part is not the whole object");
    is_int(conformance_get(run, &answer, "k", 4, 2), MYCO_EUNAVAILABLE,
        "a range with another start is rejected");
    is_int(conformance_get(run, &answer, "k", 4, 2), MYCO_EUNAVAILABLE,
        "a range that ends early is rejected");
    is_int(conformance_get(run, &answer, "k", 4, 0), MYCO_EUNAVAILABLE,
        "a body that is shorter than its range is rejected");
    is_int(conformance_get(run, &answer, "k", 8, 5), 0, "a range may end at the end of the object");
    is_int(conformance_get(run, &answer, "k", 0, 0), MYCO_EIO,
        "status 416 does not make a whole object empty");
    is_int(conformance_get(run, &answer, "k", 0, 0), MYCO_EUNAVAILABLE,
        "a 404 with another code than NoSuchKey proves nothing if the object is listed");
    is_int(conformance_put(run, &answer, "k", myco_str("v"), 0), MYCO_EUNAVAILABLE,
        "an error with status 200 does not confirm a put");
    is_int(conformance_put(run, &answer, "k", myco_str("v"), 0), MYCO_EUNAVAILABLE,
        "the ETag of a web application's message does not confirm a put");
    is_int(conformance_del(run, &answer, "k"), MYCO_EUNAVAILABLE,
        "a web page with status 200 does not confirm a delete");
    is_int(conformance_del(run, &answer, "k"), 0, "an empty response confirms a delete");
    is_int(fake->said, fake->script_count, "each response was used");
    conformance_reset(&answer);
}

static void skewed(struct conformance *run, struct fake *fake)
{
    struct conformance_answer answer = {0};
    is_int(conformance_get(run, &answer, "k", 0, 0), 0, "a get succeeds despite clock skew");
    is_int(fake->said, 2, "clock skew causes one retry");
    ok(strncmp(fake->seen[1].date, "20300101T0000", 13) == 0,
        "the retry is signed with the store's time: %s", fake->seen[1].date);
    is_int(conformance_get(run, &answer, "k", 0, 0), 0,
        "a later get also succeeds despite clock skew");
    is_int(fake->said, 3, "the later get needs no retry, because the clock offset is retained");
    conformance_reset(&answer);
}

static void always_skewed(struct conformance *run, struct fake *fake)
{
    struct conformance_answer answer = {0};
    is_int(conformance_get(run, &answer, "k", 0, 0), MYCO_EDENIED,
        "a repeated clock skew error becomes EDENIED");
    is_int(fake->said, 2, "clock skew is corrected only once per request");
    conformance_reset(&answer);
}

static void expired(struct conformance *run, struct fake *fake)
{
    struct conformance_answer answer = {0};
    is_int(conformance_get(run, &answer, "k", 0, 0), 0, "expired credentials are reloaded");
    is_str(fake->seen[0].token, "token-1", "the first attempt uses the old token");
    is_str(fake->seen[1].token, "token-2", "the retry uses the new token");
    conformance_reset(&answer);
}

/* myco_s3_store_open() takes ownership of its arguments, even if it fails. */
static void no_store(struct conformance *run, struct fake *fake)
{
    struct myco_s3_options s3 = {.http = &fake->base,
        .bucket = "b",
        .prefix = "",
        .region = "us-east-1",
        .credentials = give_credentials,
        .credentials_data = fake};
    struct myco_object_store *store = NULL;
    struct myco_err err;
    (void)run;
    fake->no_credentials = true;
    is_int(myco_s3_store_open(fake->env, &s3, &store, &err), MYCO_EDENIED,
        "opening a store without credentials fails with EDENIED");
    ok(store == NULL, "a failed open returns no store");
}

/* The credentials expire while their file is half written, so reloading them fails. */
static void still_old(struct conformance *run, struct fake *fake)
{
    struct conformance_answer answer = {0};
    fake->no_credentials = true;
    is_int(conformance_get(run, &answer, "k", 0, 0), MYCO_EDENIED,
        "a get fails with EDENIED if expired credentials cannot be reloaded");
    is_int(
        conformance_get(run, &answer, "k", 0, 0), 0, "the next get succeeds after a failed reload");
    is_str(fake->seen[1].token, "token-1", "the old credentials are used after a failed reload");
    fake->no_credentials = false;
    is_int(conformance_get(run, &answer, "k", 0, 0), 0,
        "a get succeeds after an AuthorizationHeaderMalformed error");
    is_str(fake->seen[3].token, "token-2", "AuthorizationHeaderMalformed reloads the credentials");
    conformance_reset(&answer);
}

static void range_ignored(struct conformance *run, struct fake *fake)
{
    struct conformance_answer answer = {0};
    (void)fake;
    ok(conformance_get(run, &answer, "k", 1, 3) == 0 && conformance_holds(&answer, "ell"),
        "the range is extracted if the server returns the whole object");
    ok(conformance_get(run, &answer, "k", 9, 0) == 0 && answer.bytes.size == 0,
        "a range beyond the end is empty if the server returns the whole object");
    conformance_reset(&answer);
}

static void moved(struct conformance *run, struct fake *fake)
{
    struct conformance_answer answer = {0};
    is_int(conformance_get(run, &answer, "k", 0, 0), 0,
        "a get succeeds for a bucket in another region");
    ok(strstr(fake->seen[0].authorization, "/us-east-1/s3/") != NULL,
        "the first attempt is signed for the configured region");
    ok(strstr(fake->seen[1].authorization, "/eu-west-3/s3/") != NULL,
        "the retry is signed for the bucket's region");
    conformance_reset(&answer);
}

static const char *first_line(
    struct conformance *run, struct fake *fake, const char *endpoint, const char *bucket)
{
    struct conformance_answer answer = {0};
    struct myco_s3_options s3 = {.http = &fake->base,
        .endpoint = endpoint,
        .bucket = bucket,
        .prefix = "",
        .region = strcmp(bucket, "china") == 0 ? "cn-north-1" : "us-east-1",
        .credentials = give_credentials,
        .credentials_data = fake};
    struct myco_err err;
    run->store->ops->close(run->store);
    if (myco_s3_store_open(fake->env, &s3, &run->store, &err) != 0) bail_out("%s", err.message);
    unsigned turn = fake->said;
    conformance_get(run, &answer, "k", 0, 0);
    conformance_reset(&answer);
    return fake->seen[turn].line;
}

/* Checks the URL that is built for each endpoint and bucket. The server is a fake, so nothing is
 * sent. */
static void places(struct conformance *run, struct fake *fake)
{
    is_str(first_line(run, fake, NULL, "b"), "GET https://b.s3.us-east-1.amazonaws.com/k",
        "the default endpoint is Amazon's for the region");
    is_str(fake->seen[1].line, "GET https://b.s3.eu-west-3.amazonaws.com/k",
        "the retry uses the endpoint of the region that the server reports");
    is_str(first_line(run, fake, NULL, "china"),
        "GET https://china.s3.cn-north-1.amazonaws.com.cn/k",
        "a region in China uses the .com.cn domain");
    is_str(first_line(run, fake, NULL, "my.b"), "GET https://s3.us-east-1.amazonaws.com/my.b/k",
        "a bucket name with dots is put in the path, because it matches no certificate");
    is_str(first_line(run, fake, "http://10.0.0.1:9000", "b"), "GET http://10.0.0.1:9000/b/k",
        "the bucket is put in the path if the endpoint is an IP address");
    is_str(first_line(run, fake, "http://[fd00::1]:80", "b"), "GET http://[fd00::1]/b/k",
        "port 80 is omitted from an HTTP URL");
    is_str(first_line(run, fake, "https://s3.example:443", "b"), "GET https://b.s3.example/k",
        "port 443 is omitted from an HTTPS URL");
    is_str(first_line(run, fake, "https://s3.example:80", "b"), "GET https://b.s3.example:80/k",
        "port 80 is retained in an HTTPS URL");
}

static void damaged(struct conformance *run, struct fake *fake)
{
    struct conformance_answer answer = {0};
    is_int(
        conformance_get(run, &answer, "k", 0, 0), 0, "a get is retried after a checksum mismatch");
    ok(conformance_holds(&answer, "hello"), "the retry returns the correct bytes");
    is_int(conformance_get(run, &answer, "k", 0, 0), MYCO_ECORRUPT,
        "a second checksum mismatch becomes ECORRUPT");
    is_int(answer.bytes.size, 0, "a corrupt object returns no bytes");
    is_int(fake->said, 4, "each get of corrupt bytes makes two requests");
    conformance_reset(&answer);
}

static void put_large(struct conformance *run, struct conformance_answer *answer, int want)
{
    struct myco_buf bytes = {0};
    myco_buf_reserve(&bytes, 2 * MYCO_S3_PART_SIZE + 5);
    memset(bytes.data, 'x', 2 * MYCO_S3_PART_SIZE + 5);
    bytes.size = 2 * MYCO_S3_PART_SIZE + 5;
    is_int(conformance_put(run, answer, "large", myco_buf_as_slice(&bytes), 0), want,
        "a multipart upload of 16 MiB and 5 bytes: %s", want ? "fails" : "put");
    myco_buf_free(&bytes);
}

static unsigned count_lines(const struct fake *fake, const char *part)
{
    unsigned count = 0;
    for (unsigned i = 0; i < fake->said && i < ANSWERS_MAX; i++)
        count += strstr(fake->seen[i].line, part) != NULL;
    return count;
}

static void in_parts(struct conformance *run, struct fake *fake)
{
    struct conformance_answer answer = {0};
    put_large(run, &answer, 0);
    is_str(fake->seen[0].line, "POST http://s3.example:9000/b/p/large?uploads=",
        "the first request starts the multipart upload");
    is_int(count_lines(fake, "?partNumber="), 3, "the object is uploaded in three parts");
    is_str(fake->seen[4].line, "POST http://s3.example:9000/b/p/large?uploadId=u%2F1",
        "the last request completes the multipart upload");
    is_int(fake->said, 5, "the multipart upload makes five requests");
    conformance_reset(&answer);
}

static void part_fails(struct conformance *run, struct fake *fake)
{
    struct conformance_answer answer = {0};
    put_large(run, &answer, MYCO_EDENIED);
    is_str(fake->seen[fake->said - 1].line,
        "DELETE http://s3.example:9000/b/p/large?uploadId=u%2F1",
        "the multipart upload is aborted after a part fails");
    conformance_reset(&answer);
}

static void completes_late(struct conformance *run, struct fake *fake)
{
    struct conformance_answer answer = {0};
    put_large(run, &answer, 0);
    is_int(fake->said, 6, "a completion is retried if a 200 response contains an error");
    conformance_reset(&answer);
}

/* The response to the completion is lost, and the retry gets NoSuchUpload. The put must succeed if
 * the object exists. */
static void completes_twice(struct conformance *run, struct fake *fake)
{
    struct conformance_answer answer = {0};
    put_large(run, &answer, 0);
    is_str(fake->seen[6].line, "HEAD http://s3.example:9000/b/p/large",
        "NoSuchUpload causes a HEAD request for the object");
    is_int(fake->said, 7, "the put ends when the object exists with the expected checksum");
    conformance_reset(&answer);
}

static void never_completes(struct conformance *run, struct fake *fake)
{
    struct conformance_answer answer = {0};
    put_large(run, &answer, MYCO_EUNAVAILABLE);
    is_str(fake->seen[fake->said - 1].line,
        "DELETE http://s3.example:9000/b/p/large?uploadId=u%2F1",
        "the upload is aborted if the object is missing or has another checksum: %s",
        answer.message);
    conformance_reset(&answer);
}

static void pages(struct conformance *run, struct fake *fake)
{
    struct conformance_answer answer = {0};
    is_int(conformance_list(run, &answer, "a"), 0, "a listing of two pages succeeds");
    ok(answer.count == 2 && strcmp(answer.keys[0], "a1") == 0 && strcmp(answer.keys[1], "a2") == 0,
        "the listing has the keys of both pages, sorted, and without the store's prefix");
    is_str(fake->seen[1].line,
        "GET http://s3.example:9000/b?continuation-token=t%3D&list-type=2&prefix=p%2Fa",
        "the second page is requested with the continuation token");
    is_int(conformance_list(run, &answer, "a"), MYCO_EPROTO, "a malformed listing becomes EPROTO");
    is_int(answer.count, 0, "a malformed listing returns no keys");
    conformance_reset(&answer);
}

static void closed(struct conformance *run, struct fake *fake)
{
    struct conformance_answer answers[3] = {{0}};
    struct myco_object_store *store = run->store;
    store->ops->put(store, "a", myco_str("v"), 0, conformance_on_done, &answers[0]);
    store->ops->get(store, "b", 0, 0, conformance_on_get, &answers[1]);
    myco_sim_run_for(run->data, 5);
    store->ops->del(store, "not a key", conformance_on_done, &answers[2]);
    store->ops->close(store);
    for (int i = 0; i < 3; i++)
        ok(answers[i].calls == 1 && answers[i].status == MYCO_ECANCELED, "close cancels call %d",
            i);
    myco_sim_run_for(run->data, 1000);
    is_int(answers[0].calls + answers[1].calls + answers[2].calls, 3,
        "no callback runs again after close");
    struct myco_s3_options s3 = {.http = &fake->base,
        .endpoint = "http://s3.example",
        .bucket = "b",
        .prefix = "",
        .region = "r",
        .requests_max = 1,
        .credentials = give_credentials,
        .credentials_data = fake};
    struct myco_err err;
    is_int(myco_s3_store_open(fake->env, &s3, &run->store, &err), 0,
        "the store reopens with a limit of one request");
    struct conformance_answer first = {0}, second = {0};
    run->store->ops->get(run->store, "a", 0, 0, conformance_on_get, &first);
    is_int(conformance_get(run, &second, "b", 0, 0), MYCO_EFULL,
        "a request beyond the limit fails with EFULL");
    wait_done(&first.done, run->data);
    is_int(first.status, 0, "the request within the limit succeeds");
    conformance_reset(&first);
    is_str(fake->seen[fake->said - 1].line, "GET http://b.s3.example/a",
        "a virtual-hosted URL has the bucket in its host name");
}

/* Google Cloud Storage ignores If-None-Match, so put-if-absent needs Google's own header. The
 * server is a fake, so nothing is sent. */
static void google(struct conformance *run, struct fake *fake)
{
    struct conformance_answer answer = {0};
    struct myco_s3_options s3 = {.http = &fake->base,
        .endpoint = "https://storage.googleapis.com",
        .bucket = "b",
        .prefix = "",
        .region = "auto",
        .credentials = give_credentials,
        .credentials_data = fake};
    struct myco_err err;
    run->store->ops->close(run->store);
    is_int(myco_s3_store_open(fake->env, &s3, &run->store, &err), 0,
        "a Google Cloud Storage bucket opens");
    is_int(conformance_put(run, &answer, "k", myco_str("v"), MYCO_OBJECT_IF_ABSENT), MYCO_EEXISTS,
        "put-if-absent of an existing object fails with EEXISTS");
    is_str(fake->seen[0].absent, "0", "put-if-absent sends x-goog-if-generation-match");
    ok(!fake->seen[0].mixed, "put-if-absent does not mix Amazon and Google headers");
    conformance_put(run, &answer, "k", myco_str("v"), 0);
    ok(!fake->seen[1].mixed && !fake->seen[1].absent[0], "a plain put uses only Amazon's headers");
    conformance_reset(&answer);
}

int main(void)
{
    static const struct script busy_script[] = {{503, .body = ERROR("SlowDown")},
        {500, .body = ERROR("InternalError")}, {.error = MYCO_ETIMEDOUT}, {.error = MYCO_ENOTCONN},
        {409, .body = ERROR("ConditionalRequestConflict")}, {200}};
    static const struct script google_script[] = {{412}, {200}};
    static const struct script full_script[] = {{503, .body = ERROR("SlowDown")}};
    static const struct script final_script[] = {{412, .body = ERROR("PreconditionFailed")},
        {403, .body = ERROR("AccessDenied")}, {404, .body = ERROR("NoSuchBucket")},
        {416, .body = ERROR("InvalidRange")}, {403, .body = ERROR("QuotaExceeded")},
        {400, .body = ERROR("XMinioAdminBucketQuotaExceeded")}};
    static const struct script skew_script[] = {
        {403, .body = ERROR("RequestTimeTooSkewed"), .date = "Tue, 01 Jan 2030 00:00:00 GMT"},
        {200, .body = "v"}};
    static const struct script always_script[] = {
        {403, .body = ERROR("RequestTimeTooSkewed"), .date = "Tue, 01 Jan 2030 00:00:00 GMT"}};
    static const struct script expired_script[] = {{400, .body = ERROR("ExpiredToken")}, {200}};
    static const struct script still_script[] = {{403, .body = ERROR("ExpiredToken")}, {200},
        {400, .body = ERROR("AuthorizationHeaderMalformed")}, {200}};
    static const struct script moved_script[] = {
        {400, .body = "<Error><Code>AuthorizationHeaderMalformed</Code><Region>eu-west-3</Region>"
                      "</Error>"},
        {200}};
    static const char hello[] = "2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824";
    static const struct script damaged_script[] = {{200, .body = "jello", .hash = hello},
        {200, .body = "hello", .hash = hello}, {200, .body = "hell", .hash = hello}};
    static const char upload[] = "<R><UploadId>u/1</UploadId></R>";
    static const struct script parts_script[] = {{200, .body = upload}, {200, .etag = "\"1\""},
        {200, .etag = "\"2\""}, {200, .etag = "\"3\""}, {200, .body = COMPLETED}};
    static const struct script part_script[] = {{200, .body = upload}, {200, .etag = "\"1\""},
        {403, .body = ERROR("AccessDenied")}, {403, .body = ERROR("AccessDenied")}, {204}};
    static const struct script late_script[] = {{200, .body = upload}, {200, .etag = "\"1\""},
        {200, .etag = "\"2\""}, {200, .etag = "\"3\""},
        {200, .body = "\n \n<?xml version=\"1.0\"?>" ERROR("InternalError")},
        {200, .body = " \n" COMPLETED}};
    static const struct script twice_script[] = {{200, .body = upload}, {200, .etag = "\"1\""},
        {200, .etag = "\"2\""}, {200, .etag = "\"3\""}, {.error = MYCO_ETIMEDOUT},
        {404, .body = ERROR("NoSuchUpload")}, {200, .hash = LARGE_HASH}};
    static const struct script never_script[] = {{200, .body = upload}, {200, .etag = "\"1\""},
        {200, .etag = "\"2\""}, {200, .etag = "\"3\""}, {200, .body = "  \n"}, {200, .hash = "0"},
        {204}};
    static const struct script gone_script[] = {{200, .body = upload}, {200, .etag = "\"1\""},
        {200, .etag = "\"2\""}, {200, .etag = "\"3\""}, {404, .body = ERROR("NoSuchUpload")}, {404},
        {204}};
    static const struct script pages_script[] = {
        {200, .body = "<ListBucketResult><IsTruncated>true</IsTruncated><Contents><Key>p/a2</Key>"
                      "</Contents><NextContinuationToken>t=</NextContinuationToken>"
                      "</ListBucketResult>"},
        {200, .body = "<ListBucketResult><Contents><Key>p/a1</Key></Contents></ListBucketResult>"},
        {200, .body = "<html>"}};
    static const struct script whole_script[] = {{200, .body = "hello"}};
    static const struct script proxy_script[] = {{404}, {404, .body = "404 page not found"}, {404},
        {200, .body = LISTING("p/k")}, {404}, {200, .body = LISTING("p/k2")},
        {404, .body = ERROR("NoSuchKey")}, {200, .body = "\n<!DOCTYPE HTML>"},
        {200, .body = "<html>", .etag = "\"1\""}, {200, .body = "OK", .lacks_etag = true},
        {200, .lacks_etag = true}, {200, .lacks_etag = true},
        {200, .lacks_etag = true, .other_header = "x-amz-request-id"},
        {200, .lacks_etag = true, .other_header = "E-Tag"}};
    WITH(proxy_script, behind_proxy);
    static const struct script misleading_script[] = {{200, .body = "v", .lacks_etag = true},
        {200, .body = "{}", .type = "application/json", .lacks_etag = true},
        {206, .body = "01", .range = "bytes 0-1/10"}, {206, .body = "01", .range = "bytes 0-1/10"},
        {206, .body = "4", .range = "bytes 4-4/10"}, {206, .body = "45", .range = "bytes 4-9/10"},
        {206, .body = "89", .range = "bytes 8-9/10"}, {416}, {404, .body = ERROR("NoSuchRoute")},
        {200, .body = LISTING("p/k")}, {200, .body = ERROR("AccessDenied")},
        {200, .body = "{}", .etag = "W/\"2-a\""}, {200, .body = "<html>"},
        {204, .lacks_etag = true}};
    WITH(misleading_script, misleading);
    WITH(whole_script, range_ignored);
    WITH(busy_script, busy);
    WITH(busy_script, no_store);
    WITH(google_script, google);
    WITH(full_script, busy_for_ever);
    WITH(final_script, no_retry);
    WITH(skew_script, skewed);
    WITH(always_script, always_skewed);
    WITH(expired_script, expired);
    WITH(still_script, still_old);
    WITH(moved_script, moved);
    WITH(moved_script, places);
    WITH(damaged_script, damaged);
    WITH(parts_script, in_parts);
    WITH(part_script, part_fails);
    WITH(late_script, completes_late);
    WITH(twice_script, completes_twice);
    WITH(never_script, never_completes);
    WITH(gone_script, never_completes);
    WITH(pages_script, pages);
    WITH(whole_script, closed);
    return plan_done();
}
