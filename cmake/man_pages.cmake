# Writes the man pages to the directory OUTPUT. Their commands, options and events come from docs/reference/, which
# scripts/reference generates from the programs' help. So this script runs no program, and works when cross-compiling.
#
#   cmake -DSOURCE=DIR -DOUTPUT=DIR -P man_pages.cmake
cmake_minimum_required(VERSION 3.25)

# Replaces @NAME@ in the variable `page` with a part of a reference page, converted to roff. The part is the first
# group of the regular expression `pattern`.
function(insert_reference name file pattern)
  file(READ ${SOURCE}/docs/reference/${file} text)
  if(NOT text MATCHES "${pattern}")
    message(FATAL_ERROR "docs/reference/${file} has no part for @${name}@: update the pattern in man_pages.cmake")
  endif()
  set(text "${CMAKE_MATCH_1}\n")

  # Links and the headings of tables are omitted.
  string(REGEX REPLACE "\\[([^]\n]+)\\]\\([^)\n]+\\)" "\\1" text "${text}")
  string(REGEX REPLACE "\n\\|[^\n]*\n\\|---[^\n]*" "" text "${text}")

  # Characters that are special in Markdown or in roff.
  string(REGEX REPLACE "\\\\([*_])" "\\1" text "${text}")
  string(REPLACE "\\|" "&vert;" text "${text}")
  string(REPLACE "\\" "\\e" text "${text}")
  string(REPLACE "&vert;" "\\(ba" text "${text}")
  string(REPLACE "&lt;" "<" text "${text}")
  string(REPLACE "…" "..." text "${text}")
  string(REPLACE "-" "\\-" text "${text}")
  string(REPLACE "'" "\\(aq" text "${text}")
  string(REPLACE "\n." "\n\\&." text "${text}")

  # Code blocks, the first and last cell of each table row, code spans, headings and paragraphs.
  string(REPLACE "\n```text\n" "\n.RS 4\n.nf\n" text "${text}")
  string(REPLACE "\n```\n" "\n.fi\n.RE\n" text "${text}")
  string(REGEX REPLACE "\n\\| ([^|\n]+) \\| ([^|\n]+\\| )?([^|\n]+) \\|" "\n.TP\n\\1\n\\\\&\\3" text "${text}")
  string(REGEX REPLACE "`([^`\n]+)`" "\\\\fB\\1\\\\fR" text "${text}")
  string(REGEX REPLACE "\n+#+ ([^\n]+)\n+" "\n.SS \\1\n" text "${text}")
  string(REGEX REPLACE "\n+\\.TP\n" "\n.TP\n" text "${text}")
  string(STRIP "${text}" text)
  string(REGEX REPLACE "\n\n+" "\n.PP\n" text "${text}")

  string(REPLACE "@${name}@" "${text}" page "${page}")
  set(page "${page}" PARENT_SCOPE)
endfunction()

file(READ ${SOURCE}/runtime/cli/mycorrizal.1.in page)
insert_reference(COMMANDS mycorrizal.md "(\n## .*)")
insert_reference(OPTIONS options.md "(\n\\| Option .*)\n## Environment variables")
file(WRITE ${OUTPUT}/mycorrizal.1 "${page}")

file(READ ${SOURCE}/pulse/pulse.1.in page)
insert_reference(COMMANDS pulse.md "(\n### .*)")
insert_reference(EVENTS events.md "(\n\\| Kind .*)")
file(WRITE ${OUTPUT}/pulse.1 "${page}")
