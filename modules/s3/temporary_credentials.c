/* Who lends credentials, and asks for new ones.
 *
 *   get ── of files ─────────────────────→ they are read again
 *    └──── lent ── new ones are there ───→ these
 *                    └── none yet ───────→ the old ones; a thread asks for others
 *
 * Closing ends a request to a server at once, and waits for that: no thread may use libcurl while the
 * process ends. A command is left to itself. */
#include "s3/temporary_credentials.h"

#include <curl/curl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/mem.h"
#include "base/parse_units.h"
#include "base/thread.h"

#define TIMEOUT_MS 5000L
#define CONNECT_MS 2000L
#define ANSWER_MAX (64 * 1024)

struct myco_s3_lender {
    pthread_mutex_t mutex;
    pthread_cond_t left; /* the server */
    CURLM *multi;        /* to wake it by, while a server is asked */
    bool at_server, closing;
    int status; /* of the last time that was asked */
    struct myco_err err;
    unsigned users; /* the store, and a thread that asks */
    bool asking, fresh, lent;
    char *profile, *region;
    struct myco_s3_credentials current;
};

/* ── Asking a server ────────────────────────────────────────────────────────────────────────── */

static size_t on_body(char *bytes, size_t one, size_t size, void *data)
{
    struct myco_buf *answer = data;
    (void)one;
    if (size > ANSWER_MAX - answer->size) return 0;
    myco_buf_bytes(answer, bytes, size);
    return size;
}

static bool enter(struct myco_s3_lender *lender, CURLM *multi)
{
    if (lender == NULL) return true;
    pthread_mutex_lock(&lender->mutex);
    bool may = !lender->closing;
    lender->at_server = may;
    lender->multi = may ? multi : NULL;
    pthread_mutex_unlock(&lender->mutex);
    return may;
}

static bool is_closing(struct myco_s3_lender *lender)
{
    if (lender == NULL) return false;
    pthread_mutex_lock(&lender->mutex);
    bool closing = lender->closing;
    pthread_mutex_unlock(&lender->mutex);
    return closing;
}

/* Does what curl_easy_perform() does, until the lender is closed. */
static CURLcode perform(struct myco_s3_lender *lender, CURL *easy)
{
    CURLM *multi = curl_multi_init();
    CURLcode code = CURLE_ABORTED_BY_CALLBACK;
    int running = 1, left;
    if (multi == NULL) return CURLE_OUT_OF_MEMORY;
    curl_multi_add_handle(multi, easy);
    bool entered = enter(lender, multi);
    while (entered && !is_closing(lender)) {
        if (curl_multi_perform(multi, &running) != CURLM_OK || running == 0) break;
        curl_multi_poll(multi, NULL, 0, 1000, NULL);
    }
    const CURLMsg *message = curl_multi_info_read(multi, &left);
    if (message != NULL && message->msg == CURLMSG_DONE) code = message->data.result;
    if (lender != NULL) { /* nobody wakes it from now on */
        pthread_mutex_lock(&lender->mutex);
        lender->multi = NULL;
        pthread_mutex_unlock(&lender->mutex);
    }
    curl_multi_remove_handle(multi, easy);
    curl_multi_cleanup(multi);
    return code;
}

static void leave(struct myco_s3_lender *lender)
{
    if (lender == NULL) return;
    pthread_mutex_lock(&lender->mutex);
    lender->at_server = false;
    pthread_cond_broadcast(&lender->left);
    pthread_mutex_unlock(&lender->mutex);
}

/* `body` NULL: GET. Waits. */
static int ask(struct myco_s3_lender *lender, const char *url, const char *body,
    const char *authorization, struct myco_s3_credentials *out, struct myco_err *err)
{
    struct myco_buf answer = {0};
    struct curl_slist *headers = NULL;
    long status = 0;
    CURL *easy = curl_easy_init();
    if (easy == NULL) return myco_err(err, MYCO_ENOMEM, "cannot initialise libcurl");
    if (authorization != NULL) headers = curl_slist_append(headers, authorization);
    curl_easy_setopt(easy, CURLOPT_URL, url);
    curl_easy_setopt(easy, CURLOPT_NOSIGNAL, 1L);
    curl_easy_setopt(easy, CURLOPT_PROTOCOLS_STR, "http,https");
    curl_easy_setopt(easy, CURLOPT_HTTPHEADER, headers);
    curl_easy_setopt(easy, CURLOPT_WRITEFUNCTION, on_body);
    curl_easy_setopt(easy, CURLOPT_WRITEDATA, &answer);
    curl_easy_setopt(easy, CURLOPT_CONNECTTIMEOUT_MS, CONNECT_MS);
    curl_easy_setopt(easy, CURLOPT_TIMEOUT_MS, TIMEOUT_MS);
    if (body != NULL) curl_easy_setopt(easy, CURLOPT_POSTFIELDS, body);
    CURLcode code = perform(lender, easy);
    curl_easy_getinfo(easy, CURLINFO_RESPONSE_CODE, &status);
    myco_buf_u8(&answer, 0);
    int rc = code != CURLE_OK ? myco_err(err, MYCO_ENOTCONN, "%s", curl_easy_strerror(code))
             : status != 200
                 ? myco_err(err, MYCO_EDENIED, "%ld %.100s", status, (const char *)answer.data)
                 : myco_s3_credentials_read((const char *)answer.data, out, err);
    explicit_bzero(answer.data, answer.size);
    myco_buf_free(&answer);
    curl_slist_free_all(headers);
    curl_easy_cleanup(easy);
    leave(lender);
    return rc;
}

/* A file's text without the white space at its end; given. NULL: it can't be read. */
static char *text_of(const char *path)
{
    char *text = NULL;
    size_t size = 0;
    FILE *file = path != NULL ? fopen(path, "re") : NULL;
    if (file == NULL) return NULL;
    ssize_t got = getdelim(&text, &size, '\0', file);
    fclose(file);
    while (got > 0 && strchr(" \t\r\n", text[got - 1]) != NULL) text[--got] = '\0';
    char *copy = got > 0 ? myco_strdup(text) : NULL;
    free(text);
    return copy;
}

static int of_container(
    struct myco_s3_lender *lender, struct myco_s3_credentials *out, struct myco_err *err)
{
    const char *uri = getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI");
    const char *plain = getenv("AWS_CONTAINER_AUTHORIZATION_TOKEN");
    char *token = text_of(getenv("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"));
    struct myco_buf header = {0};
    if (token != NULL || plain != NULL)
        myco_buf_printf(&header, "Authorization: %s", token != NULL ? token : plain);
    myco_buf_u8(&header, 0);
    int rc = ask(lender, uri, NULL, header.size > 1 ? (const char *)header.data : NULL, out, err);
    myco_buf_free(&header);
    myco_free(token);
    return rc ? myco_err_wrap(err, "cannot get credentials from %.100s", uri) : 0;
}

static void add(struct myco_buf *body, const char *name, const char *value)
{
    myco_buf_printf(body, "&%s=", name);
    myco_s3_encode(body, value, true);
}

static int of_web_identity(struct myco_s3_lender *lender, const struct myco_s3_source *source,
    const char *region, struct myco_s3_credentials *out, struct myco_err *err)
{
    const char *said = getenv("AWS_ENDPOINT_URL_STS");
    char url[256], *token = text_of(source->token_file);
    struct myco_buf body = {0};
    if (token == NULL)
        return myco_err(err, MYCO_ENOTFOUND, "cannot read a web identity token from %.150s",
            source->token_file);
    snprintf(url, sizeof(url), "https://sts.%s.%s", region, myco_s3_domain(region));
    myco_buf_printf(&body, "Action=AssumeRoleWithWebIdentity&Version=2011-06-15");
    add(&body, "RoleArn", source->role_arn);
    add(&body, "RoleSessionName",
        source->role_session != NULL ? source->role_session : "mycorrizal");
    add(&body, "WebIdentityToken", token);
    myco_buf_u8(&body, 0);
    int rc =
        ask(lender, said != NULL && said[0] ? said : url, (const char *)body.data, NULL, out, err);
    myco_buf_free(&body);
    myco_free(token);
    return rc ? myco_err_wrap(err, "cannot get credentials for the role %.100s", source->role_arn)
              : 0;
}

/* `lender` NULL: none is there yet that could be closed. */
static int fetch(struct myco_s3_lender *lender, const char *profile, const char *region,
    struct myco_s3_credentials *out, bool *lent, struct myco_err *err)
{
    struct myco_s3_source source;
    int rc = myco_s3_source_find(profile, &source, err);
    if (rc) return rc;
    *lent = source.kind != MYCO_S3_KEYS;
    switch (source.kind) {
    case MYCO_S3_KEYS:
        *out = source.keys;
        memset(&source.keys, 0, sizeof(source.keys));
        break;
    case MYCO_S3_PROCESS: rc = myco_s3_process(source.process, out, err); break;
    case MYCO_S3_CONTAINER: rc = of_container(lender, out, err); break;
    case MYCO_S3_WEB_IDENTITY: rc = of_web_identity(lender, &source, region, out, err); break;
    }
    myco_s3_source_free(&source);
    return rc;
}

/* ── The lender ─────────────────────────────────────────────────────────────────────────────── */

static void release(struct myco_s3_lender *lender)
{
    pthread_mutex_lock(&lender->mutex);
    bool last = --lender->users == 0;
    pthread_mutex_unlock(&lender->mutex);
    if (!last) return;
    pthread_cond_destroy(&lender->left);
    pthread_mutex_destroy(&lender->mutex);
    myco_s3_credentials_free(&lender->current);
    myco_free(lender->profile);
    myco_free(lender->region);
    myco_free(lender);
}

static void *ask_again(void *data)
{
    struct myco_s3_lender *lender = data;
    struct myco_s3_credentials got = {0};
    struct myco_err err = {0};
    bool lent;
    int rc = fetch(lender, lender->profile, lender->region, &got, &lent, &err);
    pthread_mutex_lock(&lender->mutex);
    if (rc == 0) {
        myco_s3_credentials_free(&lender->current);
        lender->current = got;
        lender->lent = lent;
        lender->fresh = true;
    }
    lender->status = rc;
    lender->err = err;
    lender->asking = false;
    pthread_mutex_unlock(&lender->mutex);
    release(lender);
    return NULL;
}

/* With the mutex. When no thread can be had, the next call tries again. */
static void start_asking(struct myco_s3_lender *lender)
{
    if (lender->asking || myco_thread_start(NULL, ask_again, lender) != 0) return;
    lender->asking = true;
    lender->users++;
}

/* With the mutex. Files are read at once; an error says what is wrong with them. */
static int read_again(struct myco_s3_lender *lender, struct myco_err *err)
{
    struct myco_s3_source source;
    int rc = myco_s3_source_find(lender->profile, &source, err);
    if (rc) return rc;
    if (source.kind == MYCO_S3_KEYS) {
        myco_s3_credentials_free(&lender->current);
        lender->current = source.keys;
        memset(&source.keys, 0, sizeof(source.keys));
    } else {
        start_asking(lender);
    }
    myco_s3_source_free(&source);
    return 0;
}

int myco_s3_lender_open(
    const char *profile, const char *region, struct myco_s3_lender **out, struct myco_err *err)
{
    struct myco_s3_credentials first = {0};
    bool lent;
    int rc = fetch(NULL, profile, region, &first, &lent, err);
    if (rc) return rc;
    struct myco_s3_lender *lender = myco_alloc(sizeof(*lender));
    pthread_mutex_init(&lender->mutex, NULL);
    pthread_cond_init(&lender->left, NULL);
    lender->users = 1;
    lender->fresh = true;
    lender->lent = lent;
    lender->profile = profile != NULL ? myco_strdup(profile) : NULL;
    lender->region = myco_strdup(region);
    lender->current = first;
    *out = lender;
    return 0;
}

int myco_s3_lender_get(struct myco_s3_credentials *out, struct myco_err *err, void *data)
{
    struct myco_s3_lender *lender = data;
    int rc = 0;
    pthread_mutex_lock(&lender->mutex);
    if (!lender->fresh && lender->lent) {
        rc = lender->status; /* why there are still none */
        if (rc) *err = lender->err;
        lender->status = 0;
        start_asking(lender);
    } else if (!lender->fresh) {
        rc = read_again(lender, err);
    }
    lender->fresh = false;
    if (rc == 0) {
        *out = lender->current;
        if (out->token != NULL) out->token = myco_strdup(out->token);
    }
    pthread_mutex_unlock(&lender->mutex);
    return rc;
}

void myco_s3_lender_close(struct myco_s3_lender *lender)
{
    if (lender == NULL) return;
    pthread_mutex_lock(&lender->mutex);
    lender->closing = true;
    if (lender->multi != NULL) curl_multi_wakeup(lender->multi);
    while (lender->at_server) pthread_cond_wait(&lender->left, &lender->mutex);
    pthread_mutex_unlock(&lender->mutex);
    release(lender);
}
