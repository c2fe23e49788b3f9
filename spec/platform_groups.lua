-- The long groups that install the product, or build it for other systems. groups.lua includes them in its list.
-- Each other system is built once, as a port. Before you publish the SDK of one, run `spec/sdk/run PLATFORM`.

---@type suite.group[]
return {
  {
    name = "install", minutes = 13.5,
    about = "Every installation method, in a disposable copy of the system",
    reads = "docs/install.md docs/reference/ spec/examples/",
    tests = "install spec/deploy/static_spec.lua",
    commands = { { "scripts/testing/hardening" } },
  },
  {
    name = "deploy", minutes = 4,
    about = "The archive on Debian 12 and 13, and the container image",
    reads = "docs/archive.md docs/containers.md docs/reference/ spec/deploy/",
    tests = "spec/deploy/archive_spec.lua",
    commands = { { "scripts/interop deploy", tap = true, root = true } },
  },
  {
    name = "sdk", minutes = 8,
    about = "The SDK with its Go module, in hosts and in a root with glibc 2.28",
    reads = "README.md docs/install.md docs/go.md docs/sdk.md docs/first-steps.md",
    commands = { { "spec/sdk/run linux-x86_64", tap = true } },
  },
  {
    name = "sdk-musl", minutes = 6.5, about = "The SDK for musl",
    reads = "docs/install.md docs/go.md docs/sdk.md",
    commands = { { "spec/sdk/run linux-x86_64-musl", tap = true } },
  },
  {
    name = "clang", minutes = 3.5, about = "The build with clang, and the demo without GNU tools",
    setup = "scripts/setup --ports",
    commands = {
      { "scripts/spec spec/ports/demo_tools_spec.lua", tap = true },
      { "scripts/ports --short clang", tap = true },
    },
  },
  {
    name = "generic", minutes = 2,
    about = "The build with the generic POSIX code that macOS uses",
    setup = "scripts/setup --ports",
    commands = { { "scripts/ports --short generic", tap = true } },
  },
  -- This group spends most of its time on one cross build, so splitting it would not shorten it.
  {
    name = "windows", minutes = 22,
    about = "The Windows build, and a sample of its tests under Wine",
    setup = "scripts/setup --ports",
    commands = { { "scripts/ports --short windows", tap = true } },
  },
  {
    name = "arm64", minutes = 3.5,
    about = "The build for ARM64, and a sample of its tests under qemu-user",
    setup = "scripts/setup --ports",
    commands = { { "scripts/ports --short arm64", tap = true } },
  },
  {
    name = "armhf", minutes = 5.5,
    about = "The build for armhf, and a sample of its tests under qemu-user",
    setup = "scripts/setup --ports",
    commands = { { "scripts/ports --short armhf", tap = true } },
  },
  {
    name = "macos", minutes = 10.5, about = "Cross-compiles and links the build for macOS on ARM64",
    setup = "scripts/setup --ports",
    commands = { { "scripts/ports --short macos-arm64", tap = true } },
  },
}
