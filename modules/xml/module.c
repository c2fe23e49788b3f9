/* A streaming XML parser on expat, for the parts of Excel workbooks (mycorrizal.io.xlsx_package).
 * Its handlers only append events to a buffer, which is converted to Lua values after expat
 * returns, so a Lua error never unwinds through expat. Names lose their namespace prefix. */
#include "mycorrizal.h"

#include <expat.h>
#include <lauxlib.h>
#include <lua.h>
#include <string.h>

#include "base/buf.h"
#include "connectors/lua_type.h"

#define PARSER_TYPE "mycorrizal.xml.parser"

enum { TOKEN_MAX = 16 << 20, INPUT_MAX = 1 << 20, DEPTH_MAX = 256 };

/* An event is one of these bytes, followed by two NUL-terminated strings. XML cannot contain a
 * NUL. */
enum xml_event { EVENT_START = 1, EVENT_ATTRIBUTE, EVENT_END };

struct xml_parser {
    XML_Parser expat;
    struct myco_buf events, text;
    size_t bytes_since_tag;
    unsigned depth;
    const char *error;
};

MYCO_API int luaopen_xml(lua_State *L);

static const char *local_name(const char *name)
{
    const char *colon = strchr(name, ':');
    return colon ? colon + 1 : name;
}

static void add_event(struct xml_parser *parser, enum xml_event event, const char *name,
    const void *value, size_t size)
{
    myco_buf_u8(&parser->events, (uint8_t)event);
    myco_buf_bytes(&parser->events, name, strlen(name) + 1);
    if (size) myco_buf_bytes(&parser->events, value, size);
    myco_buf_u8(&parser->events, 0);
    parser->bytes_since_tag = 0;
}

static void stop_with_error(struct xml_parser *parser, const char *error)
{
    parser->error = error;
    XML_StopParser(parser->expat, XML_FALSE);
}

static void on_element_start(void *data, const char *name, const char **attributes)
{
    struct xml_parser *parser = data;
    if (++parser->depth > DEPTH_MAX)
        stop_with_error(parser, "elements are nested more than 256 levels deep");
    add_event(parser, EVENT_START, local_name(name), NULL, 0);
    for (; *attributes; attributes += 2)
        if (strncmp(attributes[0], "xmlns", 5) != 0)
            add_event(parser, EVENT_ATTRIBUTE, local_name(attributes[0]), attributes[1],
                strlen(attributes[1]));
    myco_buf_clear(&parser->text);
}

static void on_element_end(void *data, const char *name)
{
    struct xml_parser *parser = data;
    parser->depth--;
    if (parser->text.failed) stop_with_error(parser, "out of memory");
    add_event(parser, EVENT_END, local_name(name), parser->text.data, parser->text.size);
    myco_buf_clear(&parser->text);
}

static void on_text(void *data, const char *text, int size)
{
    myco_buf_bytes(&((struct xml_parser *)data)->text, text, (size_t)size);
}

/* Rejects a DOCTYPE, because its entities could expand hugely or refer to other files. */
static void on_doctype(
    void *data, const char *name, const char *system_id, const char *public_id, int has_subset)
{
    (void)name, (void)system_id, (void)public_id, (void)has_subset;
    stop_with_error(data, "a document type declaration is not allowed");
}

static void push_events(lua_State *L, const struct myco_buf *events)
{
    lua_Integer count = 0;
    lua_newtable(L);
    for (size_t pos = 0; pos < events->size;) {
        const char *event = (const char *)events->data + pos, *name = event + 1;
        const char *value = name + strlen(name) + 1;
        size_t size = strlen(value);
        pos += (size_t)(value - event) + size + 1;
        if (*event == EVENT_ATTRIBUTE) {
            lua_rawgeti(L, -1, count);
            lua_pushlstring(L, value, size);
            lua_setfield(L, -2, name);
            lua_pop(L, 1);
            continue;
        }
        lua_pushstring(L, name);
        lua_rawseti(L, -2, ++count);
        if (*event == EVENT_START)
            lua_newtable(L);
        else
            lua_pushlstring(L, value, size);
        lua_rawseti(L, -2, ++count);
    }
}

/* parser:feed(bytes) parses the next bytes, and an empty string ends the document. It returns a
 * flat list with two entries per tag: the name and a table of attributes for a start tag, or the
 * name and the text since the previous tag for an end tag. After an error, it returns nil and the
 * reason. */
static int feed_parser(lua_State *L)
{
    struct xml_parser *parser = luaL_checkudata(L, 1, PARSER_TYPE);
    size_t input_size;
    const char *bytes = luaL_checklstring(L, 2, &input_size);
    luaL_argcheck(L, parser->expat, 1, "the XML parser is closed");
    luaL_argcheck(L, input_size <= INPUT_MAX, 2, "the XML parser accepts at most 1 MiB per call");
    myco_buf_clear(&parser->events);
    parser->bytes_since_tag += input_size;
    if (parser->bytes_since_tag > TOKEN_MAX)
        parser->error = "an XML tag or text is longer than 16 MiB";
    if (!parser->error &&
        XML_Parse(parser->expat, bytes, (int)input_size, input_size == 0) != XML_STATUS_OK &&
        !parser->error)
        parser->error = XML_ErrorString(XML_GetErrorCode(parser->expat));
    if (parser->events.failed) parser->error = "out of memory";
    if (parser->error) {
        lua_pushnil(L);
        lua_pushfstring(
            L, "%s (line %I)", parser->error, (lua_Integer)XML_GetCurrentLineNumber(parser->expat));
        return 2;
    }
    push_events(L, &parser->events);
    return 1;
}

static int close_parser(lua_State *L)
{
    struct xml_parser *parser = luaL_checkudata(L, 1, PARSER_TYPE);
    if (!parser->expat) return 0;
    XML_ParserFree(parser->expat);
    parser->expat = NULL;
    myco_buf_free(&parser->events);
    myco_buf_free(&parser->text);
    return 0;
}

static int new_parser(lua_State *L)
{
    struct xml_parser *parser = lua_newuserdatauv(L, sizeof *parser, 0);
    memset(parser, 0, sizeof *parser);
    luaL_setmetatable(L, PARSER_TYPE);
    parser->expat = XML_ParserCreate(NULL);
    if (!parser->expat) return luaL_error(L, "out of memory");
    XML_SetUserData(parser->expat, parser);
    XML_SetElementHandler(parser->expat, on_element_start, on_element_end);
    XML_SetCharacterDataHandler(parser->expat, on_text);
    XML_SetStartDoctypeDeclHandler(parser->expat, on_doctype);
    return 1;
}

int luaopen_xml(lua_State *L)
{
    static const luaL_Reg methods[] = {
        {"feed", feed_parser}, {"close", close_parser}, {"__gc", close_parser}, {NULL, NULL}};
    connector_define_type(L, PARSER_TYPE, methods);
    lua_newtable(L);
    lua_pushcfunction(L, new_parser);
    lua_setfield(L, -2, "parser");
    return 1;
}
