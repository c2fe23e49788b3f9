/* Validates subjects, and matches them against patterns.
 *
 *   orders.7.created        a subject: tokens between dots
 *   orders.*.created        `*` matches any one token
 *   orders.>                `>` matches one or more, and must be last
 *
 * Any byte above space except DEL is allowed, so UTF-8 passes unchanged, without case folding or
 * normalisation. A token such as "a*" is literal in messages, but stored definitions reject it. */
#include "stream/subjects.h"

#include "base/err.h"

/* Checks the token at [from, to) of a subject that ends at `size`. */
static int check_token(
    const char *text, size_t from, size_t to, size_t size, bool wildcards, struct myco_err *err)
{
    if (to == from)
        return myco_err(err, MYCO_EINVAL,
            "the subject has an empty token (a leading, trailing or doubled dot)");
    for (size_t i = from; i < to; i++) {
        unsigned char c = (unsigned char)text[i];
        if (c <= ' ' || c == 0x7f) {
            return myco_err(err, MYCO_EINVAL, "subject has a space or control character");
        }
        if ((c != '*' && c != '>') || to - from > 1) continue;
        if (!wildcards) return myco_err(err, MYCO_EINVAL, "subject must not have wildcards");
        if (c == '>' && to != size) {
            return myco_err(
                err, MYCO_EINVAL, "in a subject, the wildcard > must be the last token");
        }
    }
    return 0;
}

/* The fast path: returns true if a non-empty subject is valid and has no wildcard characters. */
static bool is_valid_literal_subject(const unsigned char *text, size_t size)
{
    for (size_t i = 0; i < size; i++) {
        unsigned char c = text[i];
        if (c > '>' && c < 0x7f) continue;
        if (c <= ' ' || c == '*' || c == '>' || c == 0x7f) return false;
        if (c == '.' && (i == 0 || text[i - 1] == '.')) return false;
    }
    return text[size - 1] != '.';
}

int myco_subject_check_lenient(struct myco_slice subject, bool wildcards, struct myco_err *err)
{
    const char *text = subject.data;
    if (subject.size == 0) return myco_err(err, MYCO_EINVAL, "subject is empty");
    if (subject.size > MYCO_LONG_SUBJECT_SIZE_MAX) {
        return myco_err(
            err, MYCO_EINVAL, "subject is longer than %d bytes", MYCO_LONG_SUBJECT_SIZE_MAX);
    }
    if (is_valid_literal_subject(subject.data, subject.size)) return 0;
    for (size_t from = 0; from <= subject.size;) {
        size_t to = from;
        while (to < subject.size && text[to] != '.') to++;
        int rc = check_token(text, from, to, subject.size, wildcards, err);
        if (rc) return rc;
        from = to + 1;
    }
    return 0;
}

static bool has_literal_wildcard(struct myco_slice subject)
{
    const char *text = subject.data;
    for (size_t i = 0; i < subject.size; i++) {
        if (text[i] != '*' && text[i] != '>') continue;
        if ((i && text[i - 1] != '.') || (i + 1 < subject.size && text[i + 1] != '.')) return true;
    }
    return false;
}

int myco_subject_check(struct myco_slice subject, bool wildcards, struct myco_err *err)
{
    int rc = myco_subject_check_lenient(subject, wildcards, err);
    if (rc || !has_literal_wildcard(subject)) return rc;
    return myco_err(err, MYCO_EINVAL,
        "in this subject, a wildcard (* or >) must be a whole token, with nothing else between the "
        "dots");
}

int myco_subject_check_short_only(struct myco_slice subject, struct myco_err *err)
{
    if (!myco_subject_is_long(subject)) return myco_subject_check(subject, false, err);
    return myco_err(err, MYCO_EINVAL, "subject is longer than %d bytes", MYCO_SUBJECT_SIZE_MAX);
}

int myco_subject_check_length(struct myco_slice subject, bool long_subjects, struct myco_err *err)
{
    if (long_subjects || !myco_subject_is_long(subject)) return 0;
    return myco_err(err, MYCO_EINVAL,
        "subject is longer than %d bytes, which requires the node option long_subjects",
        MYCO_SUBJECT_SIZE_MAX);
}

bool myco_subject_needs_cluster_feature(struct myco_slice subject)
{
    return myco_subject_is_long(subject) || has_literal_wildcard(subject);
}

static size_t token_size(const char *text, size_t remaining)
{
    const char *dot = memchr(text, '.', remaining);
    return dot ? (size_t)(dot - text) : remaining;
}

struct myco_slice myco_subject_token(struct myco_slice subject, uint32_t number)
{
    const char *text = subject.data;
    size_t bytes_left = subject.size;
    for (; number > 1 && bytes_left > token_size(text, bytes_left); number--) {
        size_t size = token_size(text, bytes_left) + 1;
        text += size, bytes_left -= size;
    }
    return number == 1 ? myco_bytes(text, token_size(text, bytes_left)) : subject;
}

/* Matches two subjects token by token. If `both` is set, the second may have wildcards too. */
static bool match_subject_tokens(struct myco_slice pattern, struct myco_slice subject, bool both)
{
    const char *pattern_pos = pattern.data, *s = subject.data;
    size_t pattern_left = pattern.size, s_left = subject.size;
    while (pattern_left > 0 && s_left > 0) {
        size_t p_size = token_size(pattern_pos, pattern_left), s_size = token_size(s, s_left);
        if (p_size == 1 && pattern_pos[0] == '>') return true;
        if (both && s_size == 1 && s[0] == '>') return true;
        bool star = (p_size == 1 && pattern_pos[0] == '*') || (both && s_size == 1 && s[0] == '*');
        if (!star && (p_size != s_size || memcmp(pattern_pos, s, p_size) != 0)) return false;
        bool p_ends = p_size == pattern_left, s_ends = s_size == s_left;
        if (p_ends || s_ends) return p_ends && s_ends;
        pattern_pos += p_size + 1, pattern_left -= p_size + 1;
        s += s_size + 1, s_left -= s_size + 1;
    }
    return false;
}

bool myco_subject_matches(struct myco_slice pattern, struct myco_slice subject)
{
    return match_subject_tokens(pattern, subject, false);
}

bool myco_subject_overlap(struct myco_slice a, struct myco_slice b)
{
    return match_subject_tokens(a, b, true);
}
