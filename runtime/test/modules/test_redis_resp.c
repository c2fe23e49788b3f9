/* Catches: a command that is parsed differently if it arrives in parts, an invalid command that is
 * accepted, an oversized argument that is buffered, and bytes after it that are mistaken for the
 * next command. */
#include "redis/formats/resp.h"
#include "tap.h"

/* Parses all commands of `text`, which arrives `step` bytes at a time, and formats them. */
static const char *read_all(struct myco_slice text, size_t step, size_t argument_max)
{
    static char shown[4096];
    struct myco_buf in = {0}, out = {0};
    struct myco_resp_reader reader = {
        .argument_size_max = argument_max, .command_size_max = 1000, .argument_count_max = 100};
    for (size_t at = 0; at < text.size; at += step) {
        size_t size = text.size - at < step ? text.size - at : step;
        myco_buf_bytes(&in, (const char *)text.data + at, size);
        for (bool goes_on = true; goes_on && in.size;) {
            size_t there = in.size - reader.offset;
            size_t left_out = reader.discard_bytes < there ? reader.discard_bytes : there;
            memmove(in.data + reader.offset, in.data + reader.offset + left_out, there - left_out);
            in.size -= left_out;
            reader.discard_bytes -= left_out;
            enum myco_resp_status found = myco_resp_read(&reader, myco_buf_as_slice(&in));
            size_t skip = reader.discard_bytes;
            goes_on = found != MYCO_RESP_INCOMPLETE || (skip && in.size > reader.offset);
            if (found == MYCO_RESP_INCOMPLETE) continue;
            if (found == MYCO_RESP_INVALID) {
                myco_buf_printf(&out, "bad: %s", reader.error);
                at = text.size;
                break;
            }
            for (uint32_t i = 0; i < reader.argument_count; i++)
                myco_buf_printf(&out, "%s%.*s", i ? "," : "", (int)reader.arguments[i].size,
                    (const char *)in.data + reader.arguments[i].offset);
            if (found == MYCO_RESP_INLINE) myco_buf_printf(&out, "inline %zu", reader.offset);
            if (found != MYCO_RESP_EMPTY)
                myco_buf_printf(&out, reader.has_oversized_argument ? "(too large); " : "; ");
            myco_buf_drop_front(&in, reader.offset);
            myco_resp_reader_reset(&reader);
            reader.discard_bytes = skip;
        }
    }
    snprintf(shown, sizeof shown, "%.*s", (int)out.size, out.data ? (char *)out.data : "");
    myco_buf_free(&in);
    myco_buf_free(&out);
    myco_resp_reader_free(&reader);
    return shown;
}

static void test_split_input(void)
{
    const char text[] = "*2\r\n$3\r\nGET\r\n$4\r\na\r\nb\r\n\r\n*0\r\nPING\r\n*1\r\n$0\r\n\r\n"
                        "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$6\r\n123456\r\n*1\r\n$4\r\nPING\r\n";
    bool same = true;
    for (size_t step = 1; step < sizeof text && same; step++)
        same = strcmp(read_all(myco_str(text), step, 5),
                   "GET,a\r\nb; inline 6; ; SET,k,(too large); PING; ") == 0;
    ok(same, "commands are parsed identically wherever the input is split");
    if (!same) printf("# %s\n", read_all(myco_str(text), sizeof text, 5));
}

static void test_malformed_commands(void)
{
    static const struct {
        const char *text, *shown;
    } cases[] = {{"*x\r\n", "bad: invalid multibulk length"},
        {"*101\r\n", "bad: invalid multibulk length"},
        {"*1\r\n$-1\r\n", "bad: invalid bulk length"},
        {"*1\r\n$+1\r\n", "bad: invalid bulk length"}, {"*1\r\n:1\r\n", "bad: expected '$'"},
        {"*1\r\n$99999999999999999999999999999999999999999", "bad: invalid bulk length"}};
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++)
        is_str(read_all(myco_bytes(cases[i].text, strlen(cases[i].text)), 1000, 5), cases[i].shown,
            "the malformed command %.6s is rejected", cases[i].text);
}

static void test_inline(void)
{
    struct myco_buf out = {0};
    ok(myco_resp_parse_inline_command(myco_str("  set 'a b' \"\\x41\\n\\\"\" ''"), &out),
        "an inline command with quoted words is parsed");
    myco_buf_u8(&out, 0);
    is_str((char *)out.data, "*4\r\n$3\r\nset\r\n$3\r\na b\r\n$3\r\nA\n\"\r\n$0\r\n\r\n",
        "each quoted word becomes one unescaped argument");
    ok(!myco_resp_parse_inline_command(myco_str("get \"a"), &out), "an unclosed quote is rejected");
    ok(!myco_resp_parse_inline_command(myco_str("get \"a\"b"), &out),
        "a closing quote that is followed by a letter is rejected");
    myco_buf_free(&out);
}

static void test_numbers(void)
{
    int64_t number = 0;
    ok(myco_resp_number(myco_str("-9223372036854775808"), &number) && number == INT64_MIN,
        "INT64_MIN is parsed");
    ok(myco_resp_number(myco_str("9223372036854775807"), &number) && number == INT64_MAX,
        "INT64_MAX is parsed");
    static const char *const none[] = {"", "-", "+1", " 1", "1 ", "01", "-0", "1.5",
        "9223372036854775808", "-9223372036854775809", "18446744073709551617"};
    for (size_t i = 0; i < sizeof none / sizeof *none; i++)
        ok(!myco_resp_number(myco_bytes(none[i], strlen(none[i])), &number),
            "'%s' is rejected as a number", none[i]);
}

static void test_replies(void)
{
    struct myco_buf out = {0};
    myco_resp_text(&out, "OK");
    myco_resp_error(&out, "ERR %s", "two\r\nlines");
    myco_resp_integer(&out, INT64_MIN);
    myco_resp_bytes(&out, myco_bytes("", 0));
    myco_resp_null(&out, 2);
    myco_resp_null(&out, 3);
    myco_resp_null_array(&out, 2);
    myco_resp_array(&out, 12);
    myco_buf_u8(&out, 0);
    is_str((char *)out.data,
        "+OK\r\n-ERR two  lines\r\n:-9223372036854775808\r\n$0\r\n\r\n$-1\r\n_\r\n*-1\r\n*12\r\n",
        "each type of reply is encoded");
    myco_buf_free(&out);
}

static void test_integer_widths(void)
{
    struct myco_buf out = {0}, expected = {0};
    for (uint64_t power = 1; power <= INT64_MAX; power *= 10) {
        long long n = (long long)power, numbers[] = {n - 1, n, 1 - n, -n};
        for (size_t i = 0; i < sizeof numbers / sizeof *numbers; i++) {
            myco_resp_integer(&out, numbers[i]);
            myco_buf_printf(&expected, ":%lld\r\n", numbers[i]);
        }
    }
    myco_buf_u8(&out, 0);
    myco_buf_u8(&expected, 0);
    is_str((char *)out.data, (char *)expected.data, "integers of every width match printf");
    myco_buf_free(&out);
    myco_buf_free(&expected);
}

static void test_splitting_replies(void)
{
    static const char *const each[] = {"+OK\r\n", "-ERR 7 up\r\n", ":-12\r\n", "$-1\r\n", "*-1\r\n",
        "_\r\n", "$0\r\n\r\n", "$4\r\n*2\r\n\r\n", ",1.5\r\n", "*0\r\n", "=7\r\ntxt:a\nb\r\n",
        "%1\r\n+a\r\n*2\r\n:3\r\n~1\r\n$1\r\n$\r\n"};
    struct myco_buf all = {0};
    size_t count = sizeof each / sizeof *each, right = 0;
    for (size_t i = 0; i < count; i++) myco_buf_bytes(&all, each[i], strlen(each[i]));
    struct myco_slice rest = myco_buf_as_slice(&all);
    for (size_t i = 0; i < count; i++)
        right += myco_resp_take_replies(&rest, 1).size == strlen(each[i]);
    ok(right == count && !rest.size, "a buffer is split into single replies of every type");
    right = 0;
    for (size_t size = 0; size < all.size; size++) {
        rest = myco_bytes(all.data, size);
        right += myco_resp_take_replies(&rest, count).size == size && !rest.size;
    }
    ok(right == all.size, "splitting truncated replies never reads past the buffer");
    myco_buf_free(&all);
}

int main(void)
{
    test_split_input();
    test_malformed_commands();
    test_inline();
    test_numbers();
    test_replies();
    test_integer_widths();
    test_splitting_replies();
    return plan_done();
}
