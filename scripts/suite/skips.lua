-- The only skips that CI accepts. Each key is a part of the text that a skipped test prints, and its value is the
-- reason why the test need not run. With CI=true, every other skip is a failure: a missing tool, for example.

local OTHER_JOB <const> = "another job runs this test"
local WINDOWS <const> = "the test does not apply to the port to Windows"
local LINUX <const> = "the test does not apply to the other ports"
local EMULATOR <const> = "the emulator of a port lacks this feature, and the native build runs the test"
local SANITIZER <const> = "the test cannot work under a sanitizer, and the debug build runs it"
local NO_FAULTS <const> = "the release builds of the ports have no fault points, and the debug build runs the test"

return {
  ["no S3 server: scripts/s3-server run"] = OTHER_JOB,
  ["(only in scripts/interop "] = OTHER_JOB,

  ["a sanitizer replaces the heap"] = SANITIZER,
  ["this allocator does not say what is in use"] = SANITIZER,
  ["ThreadSanitizer takes no threads"] = SANITIZER,

  ["built without MYCO_FAULTS"] = NO_FAULTS,
  ["fault points are not compiled in"] = NO_FAULTS,

  ["Windows has no "] = WINDOWS,
  ["Windows uses named pipes"] = WINDOWS,
  ["a program cannot replace the resolver of Windows"] = WINDOWS,
  ["this system does not name the holder"] = WINDOWS,
  ["only Linux "] = LINUX,
  ["a small disk is made by mounting a tmpfs"] = LINUX,
  ["it needs the linker's option --wrap"] = LINUX,
  ["it needs the priorities of constructors"] = LINUX,
  ["this file system sets nothing aside"] = "only the code for Linux reserves disk space",
  ["the sweeps need the debug build"] = LINUX,
  ["Wine binds a UDP socket"] = EMULATOR,
  ["as Wine 8 does"] = EMULATOR,
  ["qemu-user"] = EMULATOR,

  ["a directory's mode does not restrict root"] = "CI runs as root",
  ["has no put-if-absent"] = "libs3 has no conditional writes, and the other drivers run the test",
  ["busted uses Lua 5.4 here"] = "the test needs a default interpreter other than Lua 5.4",
  ["the node's clock is not calibrated"] = "the CPU of a virtual machine may have no reliable time-stamp counter",
  ["stalls of the machine explain"] = "the soak test cannot judge a node while the whole machine is stalled",
}
