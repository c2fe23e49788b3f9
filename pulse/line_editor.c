/* The REPL's line editor: libedit in unbuffered mode, which handles one key whenever standard input
 * is readable, so that it does not block the loop. Its callbacks only record what happened, and
 * read() returns that to Lua.
 *
 * Do not use libedit's readline emulation here. Its rl_callback_read_char() writes through
 * rl_line_buffer after it has reallocated that buffer for a long line. Do not set
 * EL_SIGNAL either, because libedit passes each signal on to the whole process group. */
#include "line_editor.h"

#include <histedit.h>
#include <lauxlib.h>
#include <limits.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <wchar.h>

#include "platform/terminal.h"
#include "platform/text.h"

/* In bracketed paste mode, the terminal sends pasted text between two markers. */
#define PASTE_MODE_ON       "\033[?2004h"
#define PASTE_MODE_OFF      "\033[?2004l"
#define PASTE_START         "\033[200~"
#define BRACKETED_PASTE_END "\033[201~"

enum {
    RAW_BYTE = 0xDC00, /* RAW_BYTE + b represents a byte b that the locale cannot decode. */
    CTRL_D = 4,
    TAB_WIDTH = 8,
};

static struct {
    EditLine *line;
    History *history;
    bool started, tab, pasting;
    size_t end_matched; /* How many bytes of BRACKETED_PASTE_END were just read. */
    char prompt[256];
} editor;

static char *get_prompt(EditLine *line)
{
    (void)line;
    return editor.prompt;
}

/* Requests completion, or inserts the tab if more input is pending, which suggests a paste. */
static unsigned char on_tab(EditLine *line, int key)
{
    (void)key;
    if (myco_os_stdin_has_input()) return el_winsertstr(line, L"\t") == 0 ? CC_REFRESH : CC_ERROR;
    editor.tab = true;
    return CC_NORM;
}

static unsigned char on_paste_start(EditLine *line, int key)
{
    (void)line, (void)key;
    editor.pasting = true;
    editor.end_matched = 0;
    return CC_NORM;
}

static void bind_keys(EditLine *line)
{
    static const char *const keys[][2] = {{"^R", "em-inc-search-prev"},
        {"\\e[1~", "ed-move-to-beg"}, {"\\e[4~", "ed-move-to-end"}, {"\\e[7~", "ed-move-to-beg"},
        {"\\e[8~", "ed-move-to-end"}, {"\\e[H", "ed-move-to-beg"}, {"\\e[F", "ed-move-to-end"},
        {"\\e[3~", "ed-delete-next-char"}, {"\\e[1;5C", "em-next-word"},
        {"\\e[1;5D", "ed-prev-word"}, {"\\e[5C", "em-next-word"}, {"\\e[5D", "ed-prev-word"},
        {"\\e\\e[C", "em-next-word"}, {"\\e\\e[D", "ed-prev-word"}};
    el_set(line, EL_EDITOR, "emacs");
    for (size_t i = 0; i < sizeof keys / sizeof *keys; i++)
        el_set(line, EL_BIND, keys[i][0], keys[i][1], NULL);
    el_source(line, NULL); /* the user's ~/.editrc */
    el_set(line, EL_ADDFN, "pulse-complete", "Complete a name", on_tab);
    el_set(line, EL_ADDFN, "pulse-paste", "Read pasted text", on_paste_start);
    el_set(line, EL_BIND, "^I", "pulse-complete", NULL);
    el_set(line, EL_BIND, PASTE_START, "pulse-paste", NULL);
}

static void init_editor(lua_State *L)
{
    if (editor.line) return;
    if (!editor.history) editor.history = history_init();
    if (editor.history) editor.line = el_init("pulse", stdin, stdout, stderr);
    if (!editor.line) luaL_error(L, "cannot start the line editor: out of memory");
    HistEvent event;
    history(editor.history, &event, H_SETSIZE, INT_MAX);
    el_set(editor.line, EL_HIST, history, editor.history);
    el_set(editor.line, EL_PROMPT, get_prompt);
    bind_keys(editor.line);
}

static void write_terminal_escape(const char *sequence)
{
    if (myco_os_stdout_is_terminal()) fputs(sequence, stdout);
    fflush(stdout);
}

static void enter_editing_mode(void)
{
    write_terminal_escape(PASTE_MODE_ON);
    el_set(editor.line, EL_UNBUFFERED, 1);
}

/* start(prompt) shows the prompt, and puts the terminal into editing mode. */
static int line_start_editing(lua_State *L)
{
    snprintf(editor.prompt, sizeof editor.prompt, "%s", luaL_checkstring(L, 1));
    init_editor(L);
    if (!editor.started)
        myco_os_terminal_catch_signals(enter_editing_mode, PASTE_MODE_ON, PASTE_MODE_OFF);
    editor.started = true;
    return 0;
}

static void stop_editing(void)
{
    if (!editor.started) return;
    el_set(editor.line, EL_UNBUFFERED, 0);
    write_terminal_escape(PASTE_MODE_OFF);
    myco_os_terminal_release_signals();
    editor.started = editor.pasting = false;
}

static int line_stop_editing(lua_State *L)
{
    (void)L;
    stop_editing();
    return 0;
}

static bool is_raw_byte(wchar_t character)
{
    return character >= RAW_BYTE && character <= RAW_BYTE + UCHAR_MAX;
}

static void push_text(lua_State *L, const wchar_t *from, const wchar_t *to)
{
    luaL_Buffer text;
    luaL_buffinit(L, &text);
    for (; from < to; from++) {
        char bytes[MB_LEN_MAX];
        mbstate_t state = {0};
        size_t size = is_raw_byte(*from) ? (size_t)-1 : wcrtomb(bytes, *from, &state);
        if (size == (size_t)-1)
            luaL_addchar(&text, (char)(*from & UCHAR_MAX));
        else
            luaL_addlstring(&text, bytes, size);
    }
    luaL_pushresult(&text);
}

/* Reads pasted text byte by byte, so that what is typed after the paste is left for libedit. */
static int read_paste(lua_State *L)
{
    luaL_Buffer text;
    lua_pushliteral(L, "paste");
    luaL_buffinit(L, &text);
    char byte = 0;
    while (editor.pasting && myco_os_stdin_take_byte(&byte)) {
        if (byte != BRACKETED_PASTE_END[editor.end_matched]) {
            luaL_addlstring(&text, BRACKETED_PASTE_END, editor.end_matched);
            editor.end_matched = 0;
        }
        if (byte == BRACKETED_PASTE_END[editor.end_matched])
            editor.pasting = ++editor.end_matched < strlen(BRACKETED_PASTE_END);
        else
            luaL_addchar(&text, byte);
    }
    luaL_pushresult(&text);
    lua_pushboolean(L, !editor.pasting);
    return 3;
}

/* read(): handles one key. Returns nothing, ("tab"), ("paste", text, is_last_part), ("end") for
 * Ctrl-D, or ("line", text). After "end" or "line", call start() again. */
static int line_read(lua_State *L)
{
    if (!editor.started) return 0;
    el_resize(editor.line);
    if (editor.pasting) return read_paste(L);
    int char_count = 0;
    const wchar_t *text = el_wgets(editor.line, &char_count);
    if (editor.tab) {
        editor.tab = false;
        lua_pushliteral(L, "tab");
        return 1;
    }
    if (!text || char_count <= 0 || editor.pasting) return 0;
    bool at_end = char_count == 1 && text[0] == CTRL_D;
    if (!at_end && text[char_count - 1] != L'\n' && text[char_count - 1] != L'\r') return 0;
    lua_pushstring(L, at_end ? "end" : "line");
    push_text(L, text, text + char_count - 1);
    stop_editing();
    return 2;
}

/* enter(): acts as the Enter key, and returns what read() returns. */
static int line_press_enter(lua_State *L)
{
    if (editor.started) el_wpush(editor.line, L"\n");
    return line_read(L);
}

/* buffer() returns the text, and the number of bytes before the cursor. */
static int line_get_text_and_cursor(lua_State *L)
{
    init_editor(L);
    const LineInfoW *line = el_wline(editor.line);
    push_text(L, line->buffer, line->lastchar);
    push_text(L, line->buffer, line->cursor);
    lua_pushinteger(L, (lua_Integer)lua_rawlen(L, -1));
    lua_remove(L, -2);
    return 2;
}

/* Returns the column after a character. libedit shows a control character as ^X, and any other
 * unprintable one as \U+XXXX. */
static int next_column(int column, wchar_t character)
{
    if (character == L'\t') return column + TAB_WIDTH - column % TAB_WIDTH;
    int width = wcwidth(character);
    if (width >= 0) return column + width;
    return column + (int)(character <= UCHAR_MAX ? strlen("^X") : strlen("\\U+XXXX"));
}

/* Erases the prompt and the line, because libedit's redraw assumes that the cursor is at the start
 * of an empty row. */
static void erase_line(void)
{
    int width = 0, rows = 0, column = (int)strlen(editor.prompt);
    el_get(editor.line, EL_GETTC, "co", &width, NULL);
    const LineInfoW *line = el_wline(editor.line);
    for (const wchar_t *at = line->buffer; at < line->cursor && width > 0; at++) {
        column = next_column(column, *at);
        if (*at == L'\n' || column >= width) {
            rows++;
            column = 0;
        }
    }
    if (rows > 0) printf("\033[%dA", rows);
    printf("\r\033[J");
    fflush(stdout);
}

/* insert(text) inserts at the cursor. It preserves every byte, whatever the locale. */
static int line_insert(lua_State *L)
{
    size_t text_size = 0, count = 0;
    const char *text = luaL_checklstring(L, 1, &text_size);
    if (!editor.started || text_size == 0) return 0;
    wchar_t *wide = lua_newuserdatauv(L, (text_size + 1) * sizeof *wide, 0);
    for (size_t at = 0; at < text_size; count++) {
        mbstate_t state = {0};
        size_t used = mbrtowc(&wide[count], text + at, text_size - at, &state);
        if (used == 0 || used > text_size - at) {
            wide[count] = RAW_BYTE + (unsigned char)text[at];
            used = 1;
        }
        at += used;
    }
    wide[count] = L'\0';
    erase_line();
    if (el_winsertstr(editor.line, wide) != 0)
        return luaL_error(L, "cannot insert text into the line: out of memory");
    el_set(editor.line, EL_REFRESH);
    return 0;
}

/* redisplay() redraws the prompt and the line after other output. */
static int line_redisplay(lua_State *L)
{
    (void)L;
    if (editor.started) el_set(editor.line, EL_REFRESH);
    return 0;
}

/* size() returns the columns and rows of the terminal on standard output. */
static int line_terminal_size(lua_State *L)
{
    int columns = 80, rows = 24;
    myco_os_terminal_size(&columns, &rows);
    lua_pushinteger(L, columns);
    lua_pushinteger(L, rows);
    return 2;
}

/* set_history(list): replaces the entries that the arrow keys recall. */
static int line_set_history(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    init_editor(L);
    HistEvent event;
    history(editor.history, &event, H_CLEAR);
    for (lua_Integer i = 1; lua_geti(L, 1, i) == LUA_TSTRING; i++) {
        history(editor.history, &event, H_ENTER, lua_tostring(L, -1));
        lua_pop(L, 1);
    }
    return 0;
}

/* read_history(file): returns the entries of a history file, oldest first. */
static int line_read_history(lua_State *L)
{
    const char *file = luaL_checkstring(L, 1);
    init_editor(L);
    HistEvent event;
    history(editor.history, &event, H_CLEAR);
    history(editor.history, &event, H_LOAD, file);
    lua_newtable(L);
    for (int i = 1; history(editor.history, &event, i == 1 ? H_LAST : H_PREV) == 0; i++) {
        lua_pushstring(L, event.str);
        lua_rawseti(L, -2, i);
    }
    return 1;
}

static int line_write_history(lua_State *L)
{
    const char *file = luaL_checkstring(L, 1);
    init_editor(L);
    HistEvent event;
    history(editor.history, &event, H_SAVE, file);
    return 0;
}

/* Calls the wrapped function in the terminal's locale, because Lua runs in the C locale. */
static int call_in_terminal_locale(lua_State *L)
{
    struct myco_locale *previous = myco_os_use_program_locale();
    int result_count = lua_tocfunction(L, lua_upvalueindex(1))(L);
    myco_restore_locale(previous);
    return result_count;
}

int pulse_open_line_editor(lua_State *L)
{
    static const luaL_Reg functions[] = {{"start", line_start_editing}, {"stop", line_stop_editing},
        {"read", line_read}, {"enter", line_press_enter}, {"buffer", line_get_text_and_cursor},
        {"insert", line_insert}, {"redisplay", line_redisplay}, {"size", line_terminal_size},
        {"set_history", line_set_history}, {"read_history", line_read_history},
        {"write_history", line_write_history}, {NULL, NULL}};
    lua_newtable(L);
    for (const luaL_Reg *function = functions; function->name; function++) {
        lua_pushcfunction(L, function->func);
        lua_pushcclosure(L, call_in_terminal_locale, 1);
        lua_setfield(L, -2, function->name);
    }
    return 1;
}
