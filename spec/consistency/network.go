package main

// The network: each node has a namespace, which a veth pair connects to a bridge in a further one.

import (
	"fmt"
	"strings"
)

const bridgeNamespace = "bridge"

func namespace(n int) string     { return nodeName(n) }
func address(n int) string       { return fmt.Sprint("10.77.0.", n) }
func listenAddress(n int) string { return address(n) + ":21500" }

func configureLinks(namespace string, commands ...string) {
	must(runCommand(strings.Join(commands, "\n")+"\n", "ip", "-n", namespace, "-batch", "-"))
}

func (c *cluster) createNetwork() {
	must(runCommand("", "ip", "netns", "add", bridgeNamespace))
	configureLinks(bridgeNamespace, "link add name br0 type bridge", "link set dev br0 up")
	for _, n := range c.membersAndSpare() {
		must(runCommand("", "ip", "netns", "add", namespace(n)))
		configureLinks(bridgeNamespace,
			fmt.Sprintf("link add name port%d type veth peer name eth0 netns %s", n, namespace(n)),
			fmt.Sprintf("link set dev port%d master br0 up", n))
		configureLinks(namespace(n),
			"addr add "+address(n)+"/24 dev eth0",
			"link set dev eth0 up",
			"link set dev lo up")
	}
}

func (c *cluster) deleteNetwork() {
	for _, n := range c.membersAndSpare() {
		must(runCommand("", "ip", "netns", "delete", namespace(n)))
	}
	must(runCommand("", "ip", "netns", "delete", bridgeNamespace))
}

// filterInput replaces the nftables rules for the packets that node n receives.
func filterInput(n int, rules ...string) {
	const ruleset = `flush ruleset
		table ip faults {
			chain input {
				type filter hook input priority 0;
				%s
			}
		}
	`
	input := fmt.Sprintf(ruleset, strings.Join(rules, "\n"))
	must(runCommand(input, "ip", "netns", "exec", namespace(n), "nft", "-f", "-"))
}
