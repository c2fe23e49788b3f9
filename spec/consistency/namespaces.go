package main

// The controller runs in private network, mount and process namespaces. It therefore cannot change
// the machine's network, and its nodes and their namespaces vanish when it ends.

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"syscall"
)

func restartInPrivateNamespaces(arguments []string) {
	unshare := []string{"unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"}
	if os.Getuid() != 0 {
		unshare = append(unshare, "--map-root-user")
	}
	if _, err := runCommand("", append(unshare, "true")...); err != nil {
		fmt.Printf("1..0 # SKIP this system does not permit namespaces: %q\n", err)
		return
	}
	command := slices.Concat(unshare, []string{must(os.Executable()), roleController}, arguments)
	mustSucceed(syscall.Exec(must(exec.LookPath("unshare")), command, os.Environ()))
}

// hideNamedNamespaces gives `ip netns` an empty directory that only this run can see.
func hideNamedNamespaces() {
	if os.Getpid() != 1 {
		panic(roleController + " is internal, and needs private namespaces")
	}
	directory := "/run/netns"
	if _, err := os.Stat(directory); err != nil {
		directory = "/run"
	}
	mustSucceed(syscall.Mount("tmpfs", directory, "tmpfs", 0, ""))
}
