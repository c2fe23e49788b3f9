package mycorrizal

import (
	"fmt"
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
