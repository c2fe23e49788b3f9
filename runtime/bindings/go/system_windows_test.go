package mycorrizal

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// Process.Kill terminates a process with this status. A panic exits with 2.
func (p *process) wasKilled() bool { return p.ProcessState.ExitCode() == 1 }

func (p *process) callNtdll(function string) {
	const processSuspendResume = 0x0800
	handle := must(syscall.OpenProcess(processSuspendResume, false, uint32(p.Process.Pid)))
	defer syscall.CloseHandle(handle)
	if status, _, _ := syscall.NewLazyDLL("ntdll.dll").NewProc(function).Call(uintptr(handle)); status != 0 {
		panic(fmt.Sprintf("%s: status %#x", function, status))
	}
}

func (p *process) pause(*testing.T) { p.callNtdll("NtSuspendProcess") }
func (p *process) resume()          { p.callNtdll("NtResumeProcess") }

// tempDir removes its directory itself, because os.RemoveAll needs a call that Wine 8 lacks.
func tempDir(t *testing.T) string {
	dir := t.TempDir()
	t.Cleanup(func() { removeTree(dir) })
	return dir
}

func removeTree(path string) {
	entries, _ := os.ReadDir(path) // A file has none.
	for _, entry := range entries {
		removeTree(filepath.Join(path, entry.Name()))
	}
	check(os.Remove(path))
}
