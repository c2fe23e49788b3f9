package main

// The external programs that the controller runs.

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

const commandTimeout = 25 * time.Second

// runCommand returns the command's standard output. An error includes its standard error.
func runCommand(input string, command ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(input), &stderr
	output, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w: %s", strings.Join(command, " "), err, bytes.TrimSpace(stderr.Bytes()))
	}
	return string(output), err
}

func (c *cluster) pulse(n int, arguments ...string) (string, error) {
	socket := filepath.Join(c.dataDir(n), "pulse.sock")
	return runCommand("", append([]string{"pulse", "--connect", socket}, arguments...)...)
}

const tlsDirectory = "tls"

// createCertificates creates one certificate that is valid for all nodes.
func (c *cluster) createCertificates() {
	const script = `
		mycorrizal init --name n1 --dir "$0"
		cd "$0"
		openssl req -new -key node.key -subj /CN=node \
			-addext "subjectAltName=DNS:*" -addext extendedKeyUsage=serverAuth,clientAuth |
			openssl x509 -req -CA ca.pem -CAkey ca.key -days 30 -copy_extensions copy -out node.pem`
	must(runCommand("", "sh", "-ec", script, c.path(tlsDirectory)))
}
