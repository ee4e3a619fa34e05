package simulation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"pipelinedht/cmd/internal/remedy"
	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
)

// operator repairs a cluster by doing what the status, /readyz and the errors of its commands advise, and nothing else. It
// reads only the types of the steps. Beyond those it knows what a person would: which machines should form the cluster, and
// which of them are stopped, have moved or have lost their disks.
type operator struct {
	c        *cluster
	machines *machines
	r        *rand.Rand

	names     []string          // the nodes that should form the cluster, without the lost ones
	lost      []string          // the nodes whose data is gone for good
	replaced  []string          // the nodes that have started empty since the cluster was last healthy
	addresses map[string]string // the nodes that are not at NAME:1
	joins     map[string]bool   // the nodes that start with --join

	// While disks are full, ballast has the keys that the operator may delete, if any. mayGrow and mayGiveUp say whether it
	// may add a node, and give up the import of a joiner that still runs.
	isFull, mayGrow, mayGiveUp bool
	ballast                    []string
	// mustGrow keeps the operator from freeing space while a recovery waits for survivors, until an empty node has joined.
	mustGrow bool

	// meanwhile happens by itself after that many further steps, or as soon as there is nothing to do. It may be nil.
	meanwhile      func()
	meanwhileAfter int

	keys        map[string][]string // the values that each acknowledged key may have; "-" is a missing key
	pending     []string            // the keys of a joiner, until the cluster is healthy again
	hasConflict bool                // a joiner has written one of the cluster's keys
	probes      int
	violation   error // the first failed check, which ends the repair
}

const (
	// operatorTimeout bounds a repair. It exceeds the five minutes after which a cluster replaces a dead node by itself.
	operatorTimeout = 10 * time.Minute
	// maxFailures is how often a command may fail during one repair. Advice can be outdated by the time it is followed.
	maxFailures = 2
)

// errNotApplicable means that a step's condition does not hold, as for "only if their data is lost".
var errNotApplicable = errors.New("not applicable")

func newOperator(m *machines, r *rand.Rand) *operator {
	return &operator{
		c: m.c, machines: m, r: r, names: slices.Clone(m.names),
		addresses: make(map[string]string), joins: make(map[string]bool), keys: make(map[string][]string),
	}
}

func (o *operator) logf(format string, args ...any) {
	note(o.c.t, "%9.3f %s", time.Since(o.c.startedAt).Seconds(), fmt.Sprintf(format, args...))
}

// failf records a violation, unless there is an earlier one.
func (o *operator) failf(format string, args ...any) {
	o.violation = cmp.Or(o.violation, fmt.Errorf(format, args...))
}

// repair follows the advice until the cluster is healthy, and then checks its keys.
func (o *operator) repair() {
	failures := make(map[remedy.Action]int)
	for deadline := time.Now().Add(operatorTimeout); ; {
		time.Sleep(between(o.r, 4*time.Second, 10*time.Second))
		if o.checkSummaries(); o.violation != nil {
			return
		}
		unhealthy := o.checkHealthy()
		if unhealthy == nil && o.meanwhile == nil {
			break
		}
		if time.Now().After(deadline) {
			o.failf("the advice has not led to a healthy cluster: %v", unhealthy)
			return
		}

		step, err := o.takeStep()
		if err != nil && err != errNotApplicable {
			if failures[step.Action]++; failures[step.Action] > maxFailures {
				o.failf("%q keeps being advised, and keeps failing: %v", step, err)
			}
		}
		if o.meanwhileAfter--; o.meanwhile != nil && (o.meanwhileAfter < 0 || unhealthy == nil) {
			o.meanwhile()
			o.meanwhile = nil
		}
	}

	o.logf("healthy")
	o.lost, o.replaced, o.pending = nil, nil, nil
	if err := o.findWrongKeys(o.names[0]); err != nil {
		o.failf("the cluster is healthy, but: %v", err)
	}
}

// takeStep takes one of the steps that any node advises. It picks at random, because every alternative must lead out, but
// asks the nodes that have started empty last.
func (o *operator) takeStep() (remedy.Step, error) {
	others := slices.DeleteFunc(shuffled(o.r, o.running()), func(name string) bool { return slices.Contains(o.replaced, name) })
	for _, name := range append(others, o.replaced...) {
		steps := slices.Concat(remedy.Of(o.c.node(name).Ready()), o.c.status(name).Steps)
		if step, err := o.takeOneOf(name, steps); err != errNotApplicable {
			return step, err
		}
	}
	return remedy.Step{}, errNotApplicable
}

func (o *operator) takeOneOf(adviser string, steps []remedy.Step) (remedy.Step, error) {
	for _, i := range o.r.Perm(len(steps)) {
		step := steps[i]
		err := o.take(adviser, step)
		if err == errNotApplicable {
			continue
		}

		o.logf("%s advises %q: %v", adviser, step, err)
		if instead, errInstead := o.takeOneOf(adviser, remedy.Of(err)); errInstead != errNotApplicable {
			return instead, errInstead
		}
		return step, err
	}
	return remedy.Step{}, errNotApplicable
}

func (o *operator) running() []string {
	return slices.DeleteFunc(slices.Clone(o.names), func(name string) bool { return o.c.node(name) == nil })
}

func (o *operator) stopped() []string {
	return slices.DeleteFunc(slices.Clone(o.names), func(name string) bool { return o.c.node(name) != nil })
}

func (o *operator) address(name string) string {
	if address, hasMoved := o.addresses[name]; hasMoved {
		return address
	}
	return name + ":1"
}

// start starts a node with its data directory and its flags.
func (o *operator) start(name string) {
	var options []func(*Config)
	if address, hasMoved := o.addresses[name]; hasMoved {
		options = append(options, o.c.at(address))
	}
	if o.joins[name] {
		options = append(options, joining(o.names...))
	}
	o.machines.open(name, options...)
}

// addMachine provides a machine with an empty disk, and returns the name of its node, which is not started.
func (o *operator) addMachine() string {
	m := o.machines
	name := fmt.Sprint("n", len(m.names)+1)
	if zones := o.c.zones; zones != nil {
		i := len(m.names) % len(zones)
		zones[i] = append(zones[i], name)
	}
	m.names = append(m.names, name)
	m.emptyDisk(name)
	m.disk(name).freeBytes.Store(ampleFreeBytes)
	m.disk(name).syncTime.Store(int64(cloudFsync))
	return name
}

// startEmpty starts a node with an empty disk, and all nodes in its --join.
func (o *operator) startEmpty(name string) {
	o.names, o.replaced, o.joins[name] = append(o.names, name), append(o.replaced, name), true
	o.start(name)
}

// write puts keys through a node, and records them as acknowledged.
func (o *operator) write(name string, keys ...string) {
	for _, key := range keys {
		o.c.put(name, key, "of "+name)
		o.keys[key] = []string{"of " + name}
	}
}

// excuse lets the selected keys be missing.
func (o *operator) excuse(isExcused func(key string) bool) {
	for key := range o.keys {
		if isExcused(key) {
			o.keys[key] = append(o.keys[key], "-")
		}
	}
}

// checkHealthy returns nil if all nodes are ready, and form one healthy cluster.
func (o *operator) checkHealthy() error {
	if stopped := o.stopped(); len(stopped) > 0 {
		return fmt.Errorf("%s are stopped", stopped)
	}

	var errs []error
	for _, name := range o.names {
		if err := o.c.node(name).Ready(); err != nil {
			errs = append(errs, fmt.Errorf("%s is not ready: %w", name, err))
		} else if s := o.c.status(name); s.Health != status.Healthy || !s.Settled || len(s.Nodes) != len(o.names) {
			errs = append(errs, fmt.Errorf("%s is %s, with %d of %d nodes: %s: %q", name, s.Health, len(s.Nodes), len(o.names), s.Summary, s.Reasons))
		}
	}
	return errors.Join(errs...)
}

// findWrongKeys reads the acknowledged keys through a node, and describes those with a value that they must not have. A key may
// be missing only if no disk had it any more, the advice gave it up, or its node has yet to join.
func (o *operator) findWrongKeys(name string) error {
	var wrong []string
	for _, key := range slices.Sorted(maps.Keys(o.keys)) {
		got, err := read(o.c.ctx, o.c.node(name), key)
		if err != nil {
			return err
		}
		if !slices.Contains(o.keys[key], got) && !(got == "-" && slices.Contains(o.pending, key)) {
			wrong = append(wrong, fmt.Sprintf("%s is %q, want %q", key, got, o.keys[key]))
		}
	}
	if len(wrong) > 0 {
		return fmt.Errorf("%d of %d keys are wrong: %s", len(wrong), len(o.keys), wrong[0])
	}
	return nil
}

// checkSummaries checks the nodes which say that all keys can be read, or written. That must be true for missing keys, and each
// such cluster must have the acknowledged keys.
func (o *operator) checkSummaries() {
	hasKeys := make(map[partition.ClusterID]bool)
	for _, name := range o.running() {
		before := o.c.status(name)
		if !strings.HasPrefix(before.Summary, "all keys can be read") {
			continue
		}

		err := o.probe(name, strings.HasPrefix(before.Summary, "all keys can be read and written"))
		if err == nil && !hasKeys[before.Cluster] {
			hasKeys[before.Cluster] = true
			err = o.findWrongKeys(name)
		}
		if err == nil {
			continue
		}
		if after := o.c.status(name); after.Summary == before.Summary && after.Version == before.Version {
			o.failf("%s says %q, but: %v", name, before.Summary, err)
		}
	}
}

// probe reads a missing key, and creates it if writes is true.
func (o *operator) probe(name string, writes bool) error {
	o.probes++
	n, key := o.c.node(name), fmt.Sprint("probe", o.probes)
	if _, err := read(o.c.ctx, n, key); err != nil || !writes {
		return err
	}

	op := partition.Op{Kind: partition.OpPut, Key: []byte(key), Value: []byte("v"), Condition: partition.Condition{IfAbsent: true}}
	_, _, err := n.Table().Write(o.c.ctx, op)
	return err
}

// take takes a step that a node advises, or returns errNotApplicable.
func (o *operator) take(adviser string, step remedy.Step) error {
	ctx, cancel := timeout(joinTimeout)
	defer cancel()
	n := o.c.node(adviser)
	if n == nil {
		return errNotApplicable
	}

	switch step.Action {
	case remedy.Start:
		return o.startStopped(step.Targets)
	case remedy.Upgrade:
		if o.c.node(step.Targets[0]) != nil {
			o.machines.shutDown(step.Targets[0])
		}
		return o.startStopped(step.Targets)
	case remedy.AddNode, remedy.AddSpace, remedy.DeleteKeys, remedy.FindKeys:
		return o.gainSpace(ctx, n, step)
	case remedy.Join, remedy.JoinLosingData:
		if step.Action == remedy.JoinLosingData && !o.hasConflict {
			o.failf("%s advises %q, although no key was written on both sides", adviser, step)
		}
		return o.join(o.nodeAt(step, 0, adviser), o.nodeAt(step, 1, ""), step.Action == remedy.JoinLosingData)
	case remedy.GiveAddresses:
		if len(o.addresses) == 0 {
			return errNotApplicable
		}
		return o.join(o.nodeAt(step, 0, adviser), "", false)
	case remedy.LeaveAndJoin:
		if err := n.Leave(ctx, false); err != nil {
			return err
		}
		return o.join(adviser, "", false)
	case remedy.Forget, remedy.ForgetLosingData:
		return o.forget(adviser, step)
	case remedy.GiveUpImport:
		return o.giveUpImport(adviser, step.Targets[0])
	case remedy.Recover:
		survivor := o.c.node(o.nodeAt(step, 0, adviser))
		if len(o.lost) == 0 || survivor == nil {
			return errNotApplicable
		}
		return survivor.Recover(ctx)
	case remedy.RecoverAndJoin:
		if err := n.Recover(ctx); err != nil {
			return err
		}
		if advises(o.c.status(adviser).Steps, remedy.JoinSurvivors) && o.r.IntN(4) > 0 {
			return nil // the operator follows the newer advice instead
		}
		return o.join(adviser, "", false)
	case remedy.JoinSurvivors:
		return o.joinSurvivor(ctx, adviser)
	case remedy.AcceptLoss:
		if len(o.survivorsOutside(adviser)) > 0 {
			return errNotApplicable
		}
		return n.AcceptLoss(ctx)
	case remedy.Inspect, remedy.Stop, remedy.LeaveAlone, remedy.CancelLeave, remedy.LowerReplicas:
		return errNotApplicable // all faults have ended, and the operator wants to keep every node and replica
	}
	o.failf("the operator cannot take the step %q", step.Action)
	return nil
}

// nodeAt returns the node at a step's ith address, or otherwise if the step names none.
func (o *operator) nodeAt(step remedy.Step, i int, otherwise string) string {
	if i >= len(step.Targets) || step.Targets[i] == "" {
		return otherwise
	}
	name, _, _ := strings.Cut(step.Targets[i], ":")
	return name
}

func (o *operator) startStopped(names []string) error {
	err := errNotApplicable
	for _, name := range o.stopped() {
		if len(names) == 0 || slices.Contains(names, name) {
			o.start(name)
			err = nil
		}
	}
	return err
}

// gainSpace takes a step against full disks. Simulated disks do not measure their files, so it sets their free space itself.
func (o *operator) gainSpace(ctx context.Context, n *Node, step remedy.Step) error {
	switch {
	case !o.isFull, step.Action == remedy.AddNode && !o.mayGrow, step.Action == remedy.DeleteKeys && o.ballast == nil:
		return errNotApplicable
	case step.Action == remedy.AddSpace && o.mustGrow && o.awaitsEmptyNode(n):
		return errNotApplicable
	case step.Action == remedy.AddNode:
		o.mayGrow = false
		o.startEmpty(o.addMachine())
		return nil
	case step.Action == remedy.FindKeys:
		_, err := n.Table().List(ctx, partition.Listing{Limit: 1, Bytes: 1 << 20, KeysOnly: true})
		if err != nil && advises(o.c.status(n.Name()).Steps, remedy.FindKeys) {
			o.failf("%s advises %q, which fails: %v", n.Name(), step, err)
		}
		return nil
	case step.Action == remedy.DeleteKeys:
		for _, key := range o.ballast {
			o.keys[key] = append(o.keys[key], "-")
			if _, _, err := n.Table().Write(ctx, partition.Op{Kind: partition.OpDelete, Key: []byte(key)}); err != nil {
				return err
			}
			o.keys[key] = []string{"-"}
		}
	}

	o.isFull = false
	for _, name := range o.machines.names {
		o.machines.disk(name).freeBytes.Store(ampleFreeBytes)
	}
	return nil
}

// awaitsEmptyNode reports whether n's cluster waits for survivors, and no empty node has joined any cluster yet.
func (o *operator) awaitsEmptyNode(n *Node) bool {
	hasJoined := func(name string) bool { return o.c.node(name) != nil && !o.c.node(name).Membership().IsStandalone() }
	m := n.Ring()
	return m != nil && m.Recovery.IsWaiting() && !slices.ContainsFunc(o.replaced, hasJoined)
}

func advises(steps []remedy.Step, action remedy.Action) bool {
	return slices.ContainsFunc(steps, func(s remedy.Step) bool { return s.Action == action })
}

// join joins a node to the cluster of target. If target is "", it lists the other nodes that have data and serve.
func (o *operator) join(name, target string, losesData bool) error {
	var contacts []admin.Contact
	for _, other := range o.running() {
		isCandidate := other != name && !slices.Contains(o.replaced, other) && !o.c.node(other).Membership().HasEnded()
		if other == target || (target == "" && isCandidate) {
			contacts = append(contacts, admin.Contact{Name: other, Address: o.address(other)})
		}
	}

	n := o.c.node(name)
	if n == nil || len(contacts) == 0 {
		return errNotApplicable
	}
	join := n.Join
	if losesData {
		join = n.JoinLosingData
	}

	// The command returns only when the import has ended, so the operator goes on in another terminal.
	done := make(chan error, 1)
	o.c.tasks.Go(func() {
		_, err := join(o.c.ctx, contacts)
		done <- err
	})
	select {
	case err := <-done:
		return err
	case <-time.After(time.Minute):
		return nil
	}
}

// forget forgets the first lost node that the step names.
func (o *operator) forget(adviser string, step remedy.Step) error {
	i := slices.IndexFunc(step.Targets, func(name string) bool { return slices.Contains(o.lost, name) && !slices.Contains(o.names, name) })
	if i < 0 {
		return errNotApplicable
	}

	name, m := step.Targets[i], o.c.node(adviser).Ring()
	if p, isPeer := m.PeerNamed(name); isPeer && step.Action == remedy.ForgetLosingData {
		o.excuse(func(key string) bool { return slices.Equal(rowOf(m, key).InSync, []partition.NodeID{p.ID}) })
	}
	_, err := o.c.forget(adviser, name, step.Action == remedy.ForgetLosingData)
	return err
}

// giveUpImport stops a joiner, unless it is lost already, and forgets it.
func (o *operator) giveUpImport(adviser, joiner string) error {
	isLost := slices.Contains(o.lost, joiner)
	if adviser == joiner || (!isLost && !o.mayGiveUp) {
		return errNotApplicable
	}

	o.mayGiveUp = false
	o.excuse(func(key string) bool { return slices.Contains(o.pending, key) })
	if o.c.node(joiner) != nil {
		o.machines.shutDown(joiner)
		time.Sleep(longRunning)
	}
	if _, err := o.c.forget(adviser, joiner, false); err != nil {
		return err // the joiner has a partition's last replica, and the status will say so
	}
	o.names = slices.DeleteFunc(o.names, func(name string) bool { return name == joiner })
	return nil
}

// survivorsOutside returns the nodes that have kept their data, and are not in the cluster of the named node.
func (o *operator) survivorsOutside(name string) []string {
	inside := o.c.members(o.c.node(name).Membership().Record.Cluster)
	return slices.DeleteFunc(o.running(), func(other string) bool {
		return slices.Contains(inside, other) || slices.Contains(o.replaced, other)
	})
}

// joinSurvivor recovers another survivor or, once all are recovered, joins one to the adviser's cluster.
func (o *operator) joinSurvivor(ctx context.Context, adviser string) error {
	survivors := shuffled(o.r, o.survivorsOutside(adviser))
	if len(survivors) == 0 {
		return errNotApplicable
	}
	for _, name := range survivors {
		if _, err := o.c.node(name).Recovery(); err == nil {
			return o.c.node(name).Recover(ctx)
		}
	}
	return o.join(survivors[0], adviser, false)
}
