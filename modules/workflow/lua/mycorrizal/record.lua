---@meta mycorrizal.record

-- Loads the native module `record` (modules/workflow/record_lua/). The empty functions only declare its API, for
-- editors and the manual. Records pass through steps in batches; only Lua steps and Lua connectors see single records.

--- The record engine for connectors, available as `require "mycorrizal.record"`.
---@class myco.record.module
local record = {}

--- Creates the engine that processes one workflow's records. Its objects cannot be used with another engine.
---@param limits? { memory: integer?, batch_ms: integer? } Limits for Lua steps. (default: 64 MiB, 10 s per batch)
---@return myco.record.engine
function record.engine(limits) end

--- Creates a bulk writer, which writes records to a file in whole blocks and bypasses the page cache.
---@param fd integer File descriptor, opened for appending.
---@param size integer Current size of the file.
---@return myco.record.bulk?, string? message, string? code
function record.bulk(fd, size) end

--- Compiles a regular expression. The syntax is that of the input format `pattern`. Matching takes linear time.
---@param pattern string The regular expression to compile.
---@return myco.record.regex?, string? message, string? code An invalid pattern gives the code EINVAL.
function record.regex(pattern) end

--- Returns text as a JSON string, with its quotes. Bytes that are not valid UTF-8 are copied unchanged.
---@param engine myco.record.engine The workflow's record engine, from record.engine().
---@param text string The string to encode as JSON.
---@return string
function record.quote(engine, text) end

--- Returns the input from which a batch's records were parsed, including blank lines and line ends.
---@param batch myco.record.batch The batch whose input to return.
---@return string
function record.input(batch) end

--- Returns the canonical form of a JSON value. Equal values, such as `1` and `1.0`, have the same canonical form.
---@param json string One value as valid JSON text.
---@return string
function record.canonical(json) end

--- Compares two JSON values in the order that the `aggregate` transform uses. Returns a negative number if `a` < `b`.
---@param a string The first value, as JSON text.
---@param b string The second value, as JSON text.
---@return integer
function record.compare(a, b) end

--- A compiled regular expression.
---@class myco.record.regex
local regex = {}

--- Returns whether the expression matches anywhere in the text.
---@param text string The text to search.
---@return boolean
function regex:matches(text) end

--- Creates the parsers, writers, steps and batches of one workflow.
---@class myco.record.engine
local engine = {}

--- Creates a parser for a format, such as "jsonl".
---@param format string The name of the format, such as "jsonl" or "csv".
---@param options? table The options of the format.
---@return myco.record.parser?, string? message, string? code An invalid option gives the code EINVAL.
function engine:parser(format, options) end

--- Creates a writer for a format, such as "jsonl".
---@param format string The name of the format, such as "jsonl" or "csv".
---@param options? table The options of the format.
---@return myco.record.writer?, string? message, string? code
function engine:writer(format, options) end

--- Creates an empty batch.
---@param size_max? integer Maximum size in bytes. (default: 64 MiB)
---@return myco.record.batch
function engine:batch(size_max) end

--- Creates a batch with one record for each table. Use this method in source connectors that are written in Lua.
---@param rows table[] One table of fields for each record.
---@return myco.record.batch
function engine:rows(rows) end

--- Compiles a list of built-in transforms and Lua functions, as in a workflow. Each Lua function receives one record,
--- which is valid only during the call. If the function returns `false`, the record is dropped. If the function raises
--- an error, the record is marked as failed. The functions run in a separate Lua state that has no I/O. Each function
--- gets its own copy of the outer local variables (upvalues) that it uses.
---@param list (table|fun(record: myco.record): boolean?)[] The steps, in the order in which they run.
---@return myco.record.steps?, string? message, string? code
function engine:steps(list) end

--- Describes the input that you pass to `record.sniff()` for format detection.
---@class myco.record.input
---@field name? string File name of the input.
---@field options? table Format options that the user specified.
---@field before? myco.record.found Ignored, because the format of one input does not depend on other inputs.
---@field once? boolean True if the input cannot be read again.

--- Creates a detector for an input's encoding and format. For tabular data, the detector also finds the separator, the
--- header and the date order. Pass the raw input to the detector's feed() method, starting at the first byte.
---@param input myco.record.input What is already known about the input, such as its file name.
---@return myco.record.sniff?, string? message, string? code An invalid option gives the code EINVAL.
function record.sniff(input) end

--- Detects the encoding and format of an input.
---@class myco.record.sniff
local sniff = {}

--- Supplies the next bytes of the input.
---@param bytes string The next bytes of the input. 64 KiB is usually enough to detect the format.
---@param is_end? boolean True if no more input is available.
---@return boolean more true if the detector needs more input
function sniff:feed(bytes, is_end) end

--- The result of format detection. Store this result together with the source's saved position, so that the input is
--- parsed in the same way after a restart.
---@class myco.record.found
---@field format? string Name of the detected format, for engine:parser(). It is nil if there was no input yet.
---@field options table Options for the parser.
---@field encoding string Name of the detected encoding, for batch:encoding().
---@field begin integer Byte offset of the first record.
---@field lines integer Number of lines before the first record.
---@field dates? "dmy"|"mdy" Detected order of day, month and year in the input's dates.
---@field decimal? "."|"," The detected decimal separator.
---@field says string Summary for the log, such as "UTF-16LE, separator ;, header in row 1".

--- Returns the detected encoding and format.
---@return myco.record.found?
---@return string? message If the input is ambiguous, the error message names the affected rows and the option to set.
---@return string? code
function sniff:found() end

--- The record that a Lua step receives. Read and write fields by name, assign nil to remove a field, and iterate with
--- pairs(). Numbers are never rounded, even when you copy them between fields. Lists and maps are tables. You can call
--- transforms as methods of the record. If a record has a field with the same name as a method, you get the field, not
--- the method.
---@class myco.record
---@field [string] any The value of the field with that name.
---@field cast fun(record: myco.record, field: string, type: string, ...: string) Converts each `field` to `type`.
---@field clean fun(record: myco.record, ...: string) Applies the transform `clean` to the fields that you pass.
---@field drop fun(record: myco.record, ...: string) Removes the fields whose names you pass.
---@field keep fun(record: myco.record, ...: string) Removes all fields except those whose names you pass.
---@field mask fun(record: myco.record, ...: string) Applies the transform `mask` to the fields that you pass.
---@field rename fun(record: myco.record, from: string, to: string, ...: string) Renames the field `from` to `to`.
---@field trim fun(record: myco.record, ...: string) Applies the transform `trim` to the fields that you pass.

--- A compiled list of transforms.
---@class myco.record.steps
local steps = {}

--- Runs all steps on a batch, or only the steps from `first` to `last`.
---@param batch myco.record.batch The records to transform.
---@param first? integer The number of the first step to run.
---@param last? integer The number of the last step to run.
function steps:run(batch, first, last) end

--- Returns one table per step, with its total running time and its numbers of received, sent and failed records.
---@return { received: integer, sent: integer, failed: integer, took_ms: number }[]
function steps:counts() end

--- Encodes records in an output format.
---@class myco.record.writer
local encoder = {}

--- Returns the column names of a tabular format, once they are known.
---@return string[]
function encoder:columns() end

--- Parses input bytes into records.
---@class myco.record.parser
local parser = {}

--- Parses the complete records in the batch's input. An incomplete last record stays until more input arrives.
---@param batch myco.record.batch The batch that holds the input.
---@param is_end? boolean True if this is the end of the input.
---@return integer? records the number of records, including failed ones
---@return string? message The call fails only if the whole input is rejected.
---@return string? code
function parser:parse(batch, is_end) end

--- A batch of records, with the input bytes from which they were parsed.
---@class myco.record.batch
---@field private decompress function
local batch = {}

--- Removes all records from the batch, but keeps any input that has not been parsed yet.
function batch:turn() end

--- Removes all records from the batch, as batch:turn() does, and also frees their memory.
function batch:shrink() end

--- Removes all records from this batch, and moves the memory that they occupied to the batch `spare`. Another batch can
--- then take that memory from `spare` by calling batch:borrow(), instead of allocating its own.
---@param spare myco.record.batch A batch that is used only to hold memory for reuse.
function batch:lend(spare) end

--- Reuses the memory that other batches have moved to `spare` with lend(). Call it before adding input.
---@param spare myco.record.batch The batch that holds the reusable memory.
function batch:borrow(spare) end

--- Sets the byte offset and line number at which the next input starts.
---@param begin integer Byte offset in the input.
---@param lines? integer Number of lines before that offset.
function batch:seek(begin, lines) end

--- Sets the encoding of subsequent input (default: UTF-8), and returns the previous one. With "ascii", the encoding is
--- detected at the first non-ASCII character. Byte offsets always refer to the input before conversion.
---@param name? string Encoding, such as "utf-16le" or "windows-1252".
---@return string before
function batch:encoding(name) end

--- Sets the name of the input, such as a file path, which the `tag` transform can add to records. Without an argument,
--- returns the name.
---@param name? string The name of the input.
---@return string
function batch:name(name) end

--- Appends input bytes to the batch, for a parser to read.
---@param bytes string The input to append.
---@return true?, string? message, string? code If the batch would exceed its size limit, the code is ENOMEM.
function batch:fill(bytes) end

--- Reads input bytes from a file directly into the batch.
---@param fd integer An open file descriptor.
---@param offset integer File offset, or -1 for the current file position.
---@param size integer The maximum number of bytes to read.
---@param callback fun(count?: integer, message?: string, code?: string) Receives the number of bytes read, which is 0
--- at the end of the file.
---@return true?, string? message, string? code
function batch:read(fd, offset, size, callback) end

--- Reads like batch:read(), but synchronously. Returns nil if the bytes are not in the page cache.
---@param fd integer An open file descriptor.
---@param offset integer The position in the file, in bytes.
---@param size integer The maximum number of bytes to read.
---@return integer? count the number of bytes read, which can be less than `size`, and is 0 at the end of the file
function batch:read_now(fd, offset, size) end

--- Returns the input offset at which the batch starts. The batch's last complete record ends at the input offset
--- batch:begin() + batch:used().
---@return integer
function batch:begin() end

--- Returns the number of input bytes that were parsed into whole records.
---@return integer
function batch:used() end

--- Returns the number of input lines up to the end of the last complete record.
---@return integer
function batch:lines() end

--- Returns the number of input bytes that belong to an incomplete record.
---@return integer
function batch:left() end

--- Returns another batch with the same records, for a second branch of the workflow.
---@param into? myco.record.batch An unused batch to reuse for the copy.
---@return myco.record.batch
function batch:copy(into) end

--- Returns the number of records that were not dropped and did not fail.
---@return integer
function batch:count() end

--- Returns the size of the batch's data in bytes.
---@return integer
function batch:size() end

--- Returns an iterator that yields each record as a table, together with its row number. To reject a record, pass its
--- row number to batch:fail(). This method is slower than the other batch methods. Numbers that Lua cannot represent
--- exactly are returned as strings.
---@return fun(): table?, integer?
function batch:rows() end

--- Returns up to `most` records as JSON strings, starting at row `first`. The result is indexed by row, and omits
--- dropped and failed records. Use it for previews.
---@param first integer The row at which to start.
---@param most integer The maximum number of records to return.
---@return table<integer, string> records the records by row
---@return integer last the number of the last row
function batch:sample(first, most) end

--- Returns the field names of the records, in order of first appearance.
---@return string[]
function batch:names() end

--- Returns the records as JSON Lines, omitting dropped and failed records.
---@return string
function batch:json() end

--- Encodes the records, and returns them as a string.
---@param writer myco.record.writer|string An encoder from engine:writer(), or the name of an output format.
---@param options? table Options of the format.
---@return string
function batch:write(writer, options) end

--- Encodes the records, and writes them to a file asynchronously.
---@param fd integer An open file descriptor.
---@param writer? myco.record.writer|string A writer or a format name. (default: JSON Lines)
---@param callback fun(size?: integer, message?: string, code?: string) Receives the byte count, or an error.
---@return true?, string? message, string? code
function batch:write_fd(fd, writer, callback) end

--- Encodes the records, and writes them to a file synchronously. That is usually a fast copy to the page cache.
---@param fd integer An open file descriptor.
---@param writer? myco.record.writer|string A writer from engine:writer(), or the name of an output format.
---@return integer? size, string? message, string? code
function batch:write_now(fd, writer) end

--- Starts to write the records with a bulk writer. Call it only when bulk:is_ready() is true.
---@param bulk myco.record.bulk The bulk writer.
---@param writer? myco.record.writer|string A writer from engine:writer(), or the name of an output format.
---@return integer size the size of the encoded records in bytes
function batch:write_bulk(bulk, writer) end

--- Writes many records to a file in whole blocks.
---@class myco.record.bulk
local bulk <const> = {}

--- Returns whether all submitted data has been written to the file, except for a final partial block.
---@return boolean
function bulk:is_ready() end

--- Calls the callback once bulk:is_ready() is true. If a write fails, the next call of wait() retries that write.
---@param callback fun(ok?: true, message?: string, code?: string) Receives true, or the error of a failed write.
---@return true
function bulk:wait(callback) end

--- Starts to write the final partial block. Call wait() to wait for completion.
function bulk:finish() end

--- Closes the writer, and discards any data that has not been written yet.
function bulk:close() end

--- A record that could not be parsed, or that a step rejected.
---@class myco.record.failure
---@field line string Original input of the record.
---@field reason string The error message.
---@field step integer Number of the step that rejected the record, or 0 if parsing failed.
---@field row integer The record's row in the batch.
---@field offset? integer Byte offset of the record in the input.
---@field number? integer Line number of the record.

--- Returns the records that failed.
---@return myco.record.failure[]
function batch:failures() end

--- Returns the input text from which a record was parsed, and the position of that text. Use this method to describe a
--- record that one destination rejected. The method does not mark the record as failed, so other destinations still
--- receive it. In the result, `line` is the text, `offset` is its byte offset in the input, and `number` is its line
--- number. If the record was not parsed from text, `line` is the record as JSON, and `offset` and `number` are nil.
---@param row integer The record's row number in the batch.
---@return { row: integer, line: string, offset: integer?, number: integer? }
function batch:origin(row) end

--- Builds a key string from the given fields of each record, and returns the keys indexed by row. Dropped and failed
--- records are omitted. Equal field values give the same key string, even if the input spells them differently. No key
--- is returned for a record that lacks one of the fields.
---@param fields string[] The names of the fields that form the key.
---@param wanted? table<string, any> A set of key strings. If you pass it, the result includes only the records whose
--- key string is in the set.
---@return table<integer, string>
function batch:keyed(fields, wanted) end

--- Returns one field of each record as a string, indexed by row. Dropped and failed records are omitted. If a record
--- lacks the field, the result has false for that row.
---@param field string The name of the field.
---@param as_json? boolean Return each value as JSON, so that strings are quoted.
---@return table<integer, string|false>
function batch:column(field, as_json) end

--- Groups the records and returns partial results, for the `aggregate` transform. The method stops before the first
--- record that it cannot summarize or that is too late for its time window. The caller must process the remaining
--- records. Each group has its start time (`start_ms`), its key (`by`, as NUL-separated canonical JSON) and results.
---@param plan table `by` lists the fields to group by. Each table in `measures` names a function (`reduce`: count, sum,
--- min, max, first or last) and its field (`of`). `time`, `now_ms`, `every_ms` and `closed_ms` define the time windows.
---@return table groups the list of groups, whose field `kinds` has the kinds of value of each minimum and maximum
---@return integer high_ms the latest time of a summarized record
---@return integer? rest the first row that was not summarized
function batch:summarize(plan) end

--- Copies fields from the records of `other` into this batch's records, and overwrites fields that have the same name.
--- Both batches must belong to the same engine.
---@param other myco.record.batch The batch from which to copy the fields.
---@param rows table<integer, integer> Maps each row number in this batch to the matching row number in `other`.
---@param anew? boolean Replace all fields of each record, instead of merging the fields of both records.
function batch:take(other, rows, anew) end

--- Drops a record from the batch.
---@param row integer The record's row number in the batch.
function batch:drop(row) end

--- Marks a record as failed because a destination rejected it.
---@param row integer The record's row number in the batch.
---@param reason string Why the record failed.
function batch:fail(row, reason) end

return assert(require("mycorrizal.modules.native").load "record") --[[@as myco.record.module]]
