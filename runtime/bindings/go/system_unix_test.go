//go:build unix

package mycorrizal

import (
	"syscall"
	"testing"
)

func (p *process) wasKilled() bool {
	return p.ProcessState.Sys().(syscall.WaitStatus).Signal() == syscall.SIGKILL
}

// pause returns when all threads of the process have stopped.
func (p *process) pause(t *testing.T) {
	check(p.Process.Signal(syscall.SIGSTOP))
	eventually(t, "the process to stop", func() bool {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(p.Process.Pid, &status, syscall.WUNTRACED|syscall.WNOHANG, nil)
		return err == nil && pid != 0 && status.Stopped()
	})
}

func (p *process) resume() { check(p.Process.Signal(syscall.SIGCONT)) }

func tempDir(t *testing.T) string { return t.TempDir() }
