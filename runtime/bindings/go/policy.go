package mycorrizal

// #include "events.h"
import "C"

import (
	"cmp"
	"context"
	"time"
)

// BuiltInPolicy is the version that denotes the built-in policy in [PolicyOptions] and [RollbackOptions].
const BuiltInPolicy uint64 = C.MYCO_POLICY_BUILT_IN

// A Policy is one version in the history of a kind of policy.
type Policy struct {
	Kind, Name     string
	Source         string // Lua source code, or "" for the built-in policy.
	Version        uint64
	Active         bool
	Author, Reason string
	Time           time.Time
	Restores       uint64 // If a rollback created this version, the version that it restored.
	Failed         uint64 // If a failure caused that rollback, the version that failed.
}

// PolicyOptions configures [Node.ApplyPolicy].
type PolicyOptions struct {
	Author    string // The default is the name of the node.
	Reason    string
	IfVersion uint64 // The call fails with ErrConflict unless this version is active.
	Combine   bool   // Keeps the entry processors that were applied under other names.
}

// RollbackOptions configures [Node.RollbackPolicy].
type RollbackOptions struct {
	Author    string // The default is the name of the node.
	Reason    string
	IfVersion uint64 // The call fails with ErrConflict unless this version is active.
	To        uint64 // The default is the previous version.
	Failed    uint64 // Like IfVersion, but the history also records that this version failed.
}

func (n *Node) describePolicyChange(a *arguments, o RollbackOptions) *C.struct_myco_policy_options {
	return &C.struct_myco_policy_options{
		size:       C.sizeof_struct_myco_policy_options,
		author:     a.string(cmp.Or(o.Author, n.name)),
		reason:     a.note(o.Reason),
		if_version: C.uint64_t(o.IfVersion),
		version:    C.uint64_t(o.To),
		failed:     C.uint64_t(o.Failed),
	}
}

// ApplyPolicy activates a policy of a kind such as "placement" in the whole cluster, and returns its
// version. It first compiles the Lua source and runs its examples, and fails with [ErrPolicy] if either
// step fails.
func (n *Node) ApplyPolicy(ctx context.Context, kind, name, source string, o *PolicyOptions) (uint64, error) {
	o = orZero(o)
	r, err := result(n.write(ctx, func(a *arguments) C.int {
		options := n.describePolicyChange(a, RollbackOptions{Author: o.Author, Reason: o.Reason, IfVersion: o.IfVersion})
		if o.Combine {
			options.combine = 1
		}
		return C.myco_policy_apply_with_async(n.c, a.string(kind), a.string(name), a.text(source), options,
			a.timeout(ctx), onResult, a.data)
	}))
	return r.Version, err
}

// RollbackPolicy activates an earlier policy again, and returns the new version under which the history
// records it. It fails with [ErrNotFound] if there is no such earlier policy.
func (n *Node) RollbackPolicy(ctx context.Context, kind string, o *RollbackOptions) (uint64, error) {
	r, err := result(n.write(ctx, func(a *arguments) C.int {
		return C.myco_policy_rollback_with_async(n.c, a.string(kind), n.describePolicyChange(a, *orZero(o)),
			a.timeout(ctx), onResult, a.data)
	}))
	return r.Version, err
}

// Policies returns the last 16 versions of each kind of policy that has been changed, oldest first.
func (n *Node) Policies(ctx context.Context) ([]Policy, error) {
	r, err := result(n.read(ctx, func(a *arguments) C.int {
		return C.myco_inspect_async(n.c, a.string("policies"), onResult, a.data)
	}))
	if err != nil {
		return nil, err
	}
	return decodePolicies(r.Value)
}

func decodePolicies(document []byte) ([]Policy, error) {
	r := packReader{rest: document}
	list := make([]Policy, r.length(packArray))
	for i := range list {
		p := &list[i]
		texts := map[string]*string{"kind": &p.Kind, "name": &p.Name, "source": &p.Source, "author": &p.Author, "reason": &p.Reason}
		numbers := map[string]*uint64{"version": &p.Version, "restores": &p.Restores, "failed": &p.Failed}
		for range r.length(packMap) {
			switch key := r.string(); {
			case texts[key] != nil:
				*texts[key] = r.string()
			case numbers[key] != nil:
				*numbers[key] = r.head(packInteger)
			case key == "time_ms":
				p.Time = time.UnixMilli(int64(r.head(packInteger)))
			case key == "current":
				p.Active = r.head(packBool) == 1
			default:
				r.skip()
			}
		}
	}
	if r.failed {
		return nil, errorf(ErrProtocol, "cannot decode the list of policies")
	}
	return list, nil
}
