---@meta mycorrizal.record

-- What the module in C offers (runtime/bridge/bind/record*.c), for editors and checks: this file is never
-- run. Records go from bytes through steps to bytes in batches; only functions, and connectors in Lua,
-- see single ones.

--- The record engine for connectors, available as `require "mycorrizal.record"`.
---@class myco.record.module
local record = {}

--- The names and shapes of one workflow's records. All below is made by one, and goes with no other.
---@param limits? { memory: integer?, batch_ms: integer? } of functions: 64 MiB, and 10 s for a batch, without
---@return myco.record.engine
function record.engine(limits) end

--- For many records into a file: whole blocks go to the disk without a copy in the system's memory.
---@param fd integer opened to write at its end
---@param size integer that it has
---@return myco.record.bulk?, string? message, string? code
function record.bulk(fd, size) end

--- Creates the parsers, writers, steps and batches of one workflow.
---@class myco.record.engine
local engine = {}

--- A format by its name, such as "jsonl".
---@param format string
---@param options? table
---@return myco.record.parser?, string? message, string? code EINVAL: an option is wrong
function engine:parser(format, options) end

--- Creates a writer for a format, such as "jsonl".
---@param format string
---@param options? table
---@return myco.record.writer?, string? message, string? code
function engine:writer(format, options) end

--- Creates an empty batch.
---@param size_max? integer bytes that it may hold; 64 MiB without
---@return myco.record.batch
function engine:batch(size_max) end

--- For sources in Lua: a batch with a record for each table.
---@param rows table[]
---@return myco.record.batch
function engine:rows(rows) end

--- What is done to each record: steps that come along, as in a workflow, and functions. A function gets
--- the record, which is there only during the call; `false` drops it, an error lets it fail. It runs in a
--- state of its own, without I/O: what it uses of its surroundings goes there with it, as a copy.
---@param list (table|fun(record: myco.record): boolean?)[]
---@return myco.record.steps?, string? message, string? code
function engine:steps(list) end

--- Describes an input whose format `record.sniff()` detects.
---@class myco.record.input
---@field name? string a file's
---@field options? table what the user said of it
---@field before? myco.record.found what the last input was
---@field once? boolean it can't be read again

--- Finds out what an input is: encoding and format; of a table separator, header, and in which order
--- its dates are written. It wants the input's own bytes from the first one on.
---@param input myco.record.input
---@return myco.record.sniff?, string? message, string? code EINVAL: an option is wrong
function record.sniff(input) end

--- Detects the encoding and format of an input.
---@class myco.record.sniff
local sniff = {}

--- Supplies the next bytes of the input.
---@param bytes string 64 KiB are mostly enough
---@param is_end? boolean nothing follows now
---@return boolean more it wants what follows
function sniff:feed(bytes, is_end) end

--- Plain data, to be stored beside a position: so the input is read as before after a restart.
---@class myco.record.found
---@field format? string for a parser; nil: there was nothing yet
---@field options table for a parser
---@field encoding string for batch:encoding()
---@field begin integer where the first record lies
---@field lines integer before it
---@field dates? "dmy"|"mdy" what its rows showed
---@field decimal? "."|"," The detected decimal separator.
---@field says string for a log: "UTF-16LE, separator ;, header in row 1"

--- Returns the detected encoding and format.
---@return myco.record.found?
---@return string? message two readings are possible; which rows, and what to say
---@return string? code
function sniff:found() end

--- What a function gets: fields are read and written by their names, nil removes one, pairs() goes over
--- them. Numbers keep their digits, also from field to field; lists and maps are tables. The methods are
--- steps; a field of the same name comes before them.
---@class myco.record
---@field [string] any The value of the field with that name.
---@field cast fun(record: myco.record, field: string, type: string, ...: string) Converts fields to other types.
---@field clean fun(record: myco.record, ...: string) Applies the transform `clean` to these fields.
---@field drop fun(record: myco.record, ...: string) Removes these fields.
---@field keep fun(record: myco.record, ...: string) Removes all fields except these.
---@field mask fun(record: myco.record, ...: string) Applies the transform `mask` to these fields.
---@field rename fun(record: myco.record, from: string, to: string, ...: string) Renames fields.
---@field trim fun(record: myco.record, ...: string) Applies the transform `trim` to these fields.

--- A compiled list of transforms.
---@class myco.record.steps
local steps = {}

--- All of them, or those from `first` to `last`.
---@param batch myco.record.batch
---@param first? integer
---@param last? integer
function steps:run(batch, first, last) end

--- What each of them did since it was made, in their order.
---@return { received: integer, sent: integer, failed: integer, took_ms: number }[]
function steps:counts() end

--- Encodes records in an output format.
---@class myco.record.writer
local of_table = {}

--- The names of a table's columns, once they are known.
---@return string[]
function of_table:columns() end

--- Parses input bytes into records.
---@class myco.record.parser
local parser = {}

--- Finds the whole records in what was filled in; a part of one waits for more.
---@param batch myco.record.batch
---@param is_end? boolean nothing follows
---@return integer? records also those that failed
---@return string? message the whole input is refused
---@return string? code
function parser:parse(batch, is_end) end

--- A batch of records, with the input bytes from which they were parsed.
---@class myco.record.batch
local batch = {}

--- Forgets the records; what waits for more stays.
function batch:turn() end

--- The same, and gives back the memory that they took.
function batch:shrink() end

--- Forgets the records, and lends the memory that they took to a spare batch, for who gets input next.
---@param spare myco.record.batch that is used for nothing else
function batch:lend(spare) end

--- Takes what others have lent, before it gets input.
---@param spare myco.record.batch
function batch:borrow(spare) end

--- The next input lies there.
---@param begin integer bytes before it
---@param lines? integer lines before it
function batch:seek(begin, lines) end

--- How the bytes that follow are written; UTF-8 without. Places stay those of the input's own bytes.
--- With "ascii" the first other letter tells which it is.
---@param name? string such as "utf-16le", "windows-1252"
---@return string before
function batch:encoding(name) end

--- What the input is called, such as a file's path: for the step `tag`. Without an argument only says it.
---@param name? string
---@return string
function batch:name(name) end

--- Appends input bytes to the batch, for a parser to read.
---@param bytes string
---@return true?, string? message, string? code ENOMEM: more than it may hold
function batch:fill(bytes) end

--- The same from a file, without a string.
---@param fd integer
---@param offset integer -1: from where the file stands
---@param size integer
---@param callback fun(count?: integer, message?: string, code?: string) 0: the end
---@return true?, string? message, string? code
function batch:read(fd, offset, size, callback) end

--- The same at once, when the bytes are in memory; nil: that would have to wait.
---@param fd integer
---@param offset integer
---@param size integer
---@return integer? count fewer when only a part is in memory; 0: the end
function batch:read_now(fd, offset, size) end

--- Where the input begins that it holds; begin() + used() is the place up to which records are whole.
---@return integer
function batch:begin() end

--- Returns the number of input bytes that were parsed into whole records.
---@return integer
function batch:used() end

--- Lines of the input before that place.
---@return integer
function batch:lines() end

--- Bytes that wait for the rest of their record.
---@return integer
function batch:left() end

--- Another batch with the same records, for a second way.
---@param into? myco.record.batch one that is not needed any more
---@return myco.record.batch
function batch:copy(into) end

--- Records that were not dropped, and did not fail.
---@return integer
function batch:count() end

--- Bytes of text that it holds.
---@return integer
function batch:size() end

--- Each record as a table, and its number for fail(). The slow way. A number that Lua would round is there as text.
---@return fun(): table?, integer?
function batch:rows() end

--- JSON, by row, of the first records that go on, from this row on; for who wants to see some.
---@param first integer
---@param most integer
---@return table<integer, string>
---@return integer last row that there is
function batch:sample(first, most) end

--- The fields that records have, in the order in which they came.
---@return string[]
function batch:names() end

--- JSON lines of what is left.
---@return string
function batch:json() end

--- Encodes the records, and returns them as a string.
---@param writer myco.record.writer|string one that is kept, or a format
---@param options? table of that format
---@return string
function batch:write(writer, options) end

--- The same into a file.
---@param fd integer
---@param writer? myco.record.writer|string JSON lines without
---@param callback fun(size?: integer, message?: string, code?: string)
---@return true?, string? message, string? code
function batch:write_fd(fd, writer, callback) end

--- The same at once, for a file; mostly the system only copies.
---@param fd integer
---@param writer? myco.record.writer|string
---@return integer? size, string? message, string? code
function batch:write_now(fd, writer) end

--- Takes the records, and begins to write them into a file in bulk: only when that is ready.
---@param bulk myco.record.bulk
---@param writer? myco.record.writer|string
---@return integer size
function batch:write_bulk(bulk, writer) end

--- Writes many records to a file in whole blocks.
---@class myco.record.bulk
local bulk <const> = {}

--- Whether all that was given is in the file, but for a part of a block.
---@return boolean
function bulk:is_ready() end

--- Waits until then; what could not be written is tried again by the next call.
---@param callback fun(ok?: true, message?: string, code?: string)
---@return true
function bulk:wait(callback) end

--- Begins to write that part, too: wait() for it.
function bulk:finish() end

--- Nobody writes into the file any more, and what is not there yet is gone.
function bulk:close() end

--- A record that could not be parsed, or that a step rejected.
---@class myco.record.failure
---@field line string as it came
---@field reason string The error message.
---@field step integer which one refused it; 0: it could not be read
---@field row integer The record's row in the batch.
---@field offset? integer where its line lies in the input
---@field number? integer of the line

--- Returns the records that failed.
---@return myco.record.failure[]
function batch:failures() end

--- Where a record came from, for a destination that refuses it while others may take it.
---@param row integer
---@return { row: integer, line: string, offset: integer?, number: integer? }
function batch:origin(row) end

--- The keys of the records that go on, by row; equal ones are equal texts, however they are spelled. One that lacks a
--- field has none.
---@param fields string[]
---@param wanted? table<string, any> only of those whose key is here
---@return table<integer, string>
function batch:keyed(fields, wanted) end

--- The values of a field as texts, by row, of the records that go on; false where one has none.
---@param field string
---@param as_json? boolean as JSON has them: texts in quotes
---@return table<integer, string|false>
function batch:column(field, as_json) end

--- Records get the fields of those in another batch of the same engine, over their own.
---@param other myco.record.batch
---@param rows table<integer, integer> by row, the one of `other`
---@param anew? boolean in place of their own
function batch:take(other, rows, anew) end

--- A record goes no further.
---@param row integer
function batch:drop(row) end

--- A destination refuses a record.
---@param row integer
---@param reason string
function batch:fail(row, reason) end

return record
