//go:build e2e

package chaos

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"
	"golang.org/x/net/dns/dnsmessage"

	"pipelinedht/tests/harness"
)

// kubernetes runs the pods of deploy/kubernetes.yaml as Kubernetes would. Each pod has its own IP address and the
// manifest's arguments and variables. A DNS server resolves the name of the headless service to the pods.
type kubernetes struct {
	t         *testing.T
	namespace string
	ipPrefix  string // first three octets of the pods' addresses; .1 is the DNS server
	args      []string
	env       []variable
	service   struct { // the headless service
		name            string
		publishNotReady bool
	}
	secrets string // directory with the secret and token files
	token   string

	mu       sync.Mutex // guards the following
	pods     []*pod
	started  int
	cached   []netip.Addr // the DNS answer, for dnsCacheTTL
	cachedAt time.Time
}

type pod struct {
	*harness.Node
	ip    netip.Addr
	ready bool // as of the last readiness probe
}

// dnsCacheTTL is how long CoreDNS caches an answer by default.
const dnsCacheTTL = 5 * time.Second

// object is the part of a Kubernetes object that the test needs.
type object struct {
	Kind     string
	Metadata struct{ Name string }
	Spec     struct {
		ServiceName              string `yaml:"serviceName"`
		PublishNotReadyAddresses bool   `yaml:"publishNotReadyAddresses"`
		Template                 struct {
			Spec struct {
				Containers []struct {
					Args []string
					Env  []variable
				}
			}
		}
	}
}

// variable is an environment variable of a container.
type variable struct {
	Name, Value string
	ValueFrom   struct {
		FieldRef struct {
			FieldPath string `yaml:"fieldPath"`
		} `yaml:"fieldRef"`
	} `yaml:"valueFrom"`
}

func newKubernetes(t *testing.T, namespace, ipPrefix string) *kubernetes {
	k := &kubernetes{t: t, namespace: namespace, ipPrefix: ipPrefix, secrets: t.TempDir()}
	file, err := os.Open("../../deploy/kubernetes.yaml")
	harness.Must(t, err)
	defer file.Close()
	publishNotReady := make(map[string]bool)
	for documents := yaml.NewDecoder(file); ; {
		var o object
		if documents.Decode(&o) != nil {
			break // the end of the file; after a syntax error, the check below fails
		}
		switch o.Kind {
		case "Service":
			publishNotReady[o.Metadata.Name] = o.Spec.PublishNotReadyAddresses
		case "StatefulSet":
			container := o.Spec.Template.Spec.Containers[0]
			k.args, k.env, k.service.name = container.Args, container.Env, o.Spec.ServiceName
		}
	}
	if len(k.args) == 0 || k.args[0] != "serve" {
		t.Fatalf("arguments of the StatefulSet: got %q, want those of dht serve", k.args)
	}
	k.service.publishNotReady = publishNotReady[k.service.name]

	result := harness.Exec(t, "", "token", "admin")
	k.token = strings.TrimSpace(result.Stderr)
	harness.Must(t, os.WriteFile(filepath.Join(k.secrets, "tokens"), []byte(result.Stdout), 0o600))
	harness.Must(t, os.WriteFile(filepath.Join(k.secrets, "secret"), []byte("the secret of these pods"), 0o600))

	socket, err := net.ListenPacket("udp4", ipPrefix+"1:53")
	harness.Must(t, err)
	t.Cleanup(func() { socket.Close() })
	go k.serveDNS(socket)
	return k
}

// serveDNS serves queries until the socket is closed.
func (k *kubernetes) serveDNS(socket net.PacketConn) {
	buf := make([]byte, 512)
	for {
		n, from, err := socket.ReadFrom(buf)
		if err != nil {
			return
		}
		var m dnsmessage.Message
		if m.Unpack(buf[:n]) != nil || len(m.Questions) != 1 {
			continue
		}

		m.Header = dnsmessage.Header{ID: m.ID, Response: true, Authoritative: true, RecursionDesired: m.RecursionDesired}
		m.Additionals = nil
		q := m.Questions[0]
		if q.Name.String() != k.service.name+"."+k.namespace+".svc.cluster.local." {
			m.RCode = dnsmessage.RCodeNameError
		} else if q.Type == dnsmessage.TypeA {
			for _, ip := range k.addresses() {
				m.Answers = append(m.Answers, dnsmessage.Resource{
					Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class, TTL: uint32(dnsCacheTTL.Seconds())},
					Body:   &dnsmessage.AResource{A: ip.As4()},
				})
			}
		}

		if resp, err := m.Pack(); err == nil {
			_, _ = socket.WriteTo(resp, from) // the resolver retries if this is lost
		}
	}
}

// addresses resolves the service's name: to the ready pods, or to all if the service publishes unready ones.
func (k *kubernetes) addresses() []netip.Addr {
	k.mu.Lock()
	defer k.mu.Unlock()
	if time.Since(k.cachedAt) > dnsCacheTTL {
		k.cached, k.cachedAt = nil, time.Now()
		for _, p := range k.pods {
			if p.ready || k.service.publishNotReady {
				k.cached = append(k.cached, p.ip)
			}
		}
		rand.Shuffle(len(k.cached), func(i, j int) { k.cached[i], k.cached[j] = k.cached[j], k.cached[i] })
	}
	return slices.Clone(k.cached)
}

// start starts the pod with this ordinal. It replaces the previous one, with the same volume but a new address.
func (k *kubernetes) start(number int, volume string) {
	k.t.Helper()
	name := fmt.Sprint("dht-", number)
	k.mu.Lock()
	k.pods = slices.DeleteFunc(k.pods, func(p *pod) bool { return p.Name == name })
	k.started++
	ip := fmt.Sprint(k.ipPrefix, 1+k.started)
	k.mu.Unlock()
	p := &pod{ip: netip.MustParseAddr(ip)}
	resolver := filepath.Join(k.t.TempDir(), "resolv.conf")
	text := fmt.Sprintf("nameserver %s1\nsearch %s.svc.cluster.local svc.cluster.local cluster.local\noptions ndots:5\n", k.ipPrefix, k.namespace)
	harness.Must(k.t, os.WriteFile(resolver, []byte(text), 0o644))
	mount := `mount --bind "$0" /etc/resolv.conf && exec "$@"`
	spec := harness.Spec{
		Name: name, Host: ip, Token: k.token, Prefix: []string{"unshare", "--mount", "sh", "-c", mount, resolver},
	}
	spec.Args, spec.Env = k.commandLine(name, ip, volume)
	p.Node = harness.NewNode(k.t, spec)
	k.mu.Lock()
	k.pods = append(k.pods, p)
	k.mu.Unlock()
	p.Launch(9876)
}

// commandLine returns the arguments and variables of a pod. Both may refer to earlier variables as $(NAME).
func (k *kubernetes) commandLine(name, ip, volume string) (args, env []string) {
	fields := map[string]string{"metadata.name": name, "metadata.namespace": k.namespace, "status.podIP": ip}
	// The pods share one machine, so none may listen on 0.0.0.0.
	replacements := []string{"0.0.0.0", ip, "/etc/dht", k.secrets, "/data", volume}
	expand := func(text string) string { return strings.NewReplacer(replacements...).Replace(text) }
	for _, v := range k.env {
		value := expand(v.Value) + fields[v.ValueFrom.FieldRef.FieldPath]
		env = append(env, v.Name+"="+value)
		replacements = append(replacements, "$("+v.Name+")", value)
	}
	for _, arg := range k.args[1:] {
		args = append(args, expand(arg))
	}
	return args, env
}

// awaitReady probes the pods until all are ready. Two pods that are ready in different clusters are a split brain.
func (k *kubernetes) awaitReady() {
	k.t.Helper()
	harness.Await(k.t, 90*time.Second, "all pods are ready", func() error {
		var errs []error
		clusters := make(map[string]string)
		for _, p := range k.pods {
			err := p.CheckReady()
			k.mu.Lock()
			p.ready = err == nil
			k.mu.Unlock()
			if err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", p.Name, err))
				continue
			}
			ring, err := p.Ring()
			if err != nil {
				return err
			}
			clusters[ring.Cluster] = p.Name
		}
		if len(clusters) > 1 {
			return harness.Permanent(fmt.Errorf("pods are ready in different clusters: %v", clusters))
		}
		return errors.Join(errs...)
	})
}

func (k *kubernetes) nodes() (all []*harness.Node) {
	for _, p := range k.pods {
		all = append(all, p.Node)
	}
	return all
}

// startAll starts a pod for each volume, all at once as the manifest's policy Parallel does.
func (k *kubernetes) startAll(volumes []string) {
	k.t.Helper()
	for i, volume := range volumes {
		k.start(i, volume)
	}
	k.awaitReady()
	harness.CheckPeers(k.t, k.nodes()...)
}

func (k *kubernetes) stopAll() {
	k.t.Helper()
	harness.Must(k.t, harness.Concurrently(k.nodes(), (*harness.Node).Stop))
}

func needPods(t *testing.T) {
	t.Helper()
	harness.Need(t, "mount")
	harness.NeedPermission(t, "make mounts of its own", "unshare", "--mount", "true")
}

// The cluster must keep its data through a restart of all pods and a rolling update.
func TestKubernetesPodsBootstrapByHeadlessService(t *testing.T) {
	t.Parallel()
	needPods(t)
	k := newKubernetes(t, "default", "127.77.0.")
	volumes := []string{t.TempDir(), t.TempDir(), t.TempDir()}
	k.startAll(volumes)
	pairs := harness.NumberedPairs("key", 100)
	harness.Load(t, pairs, k.nodes()...)
	k.stopAll()
	k.startAll(volumes)
	for i, volume := range slices.Backward(volumes) {
		at := slices.IndexFunc(k.pods, func(p *pod) bool { return p.Name == fmt.Sprint("dht-", i) })
		harness.Must(t, k.pods[at].Stop())
		k.start(i, volume)
		k.awaitReady()
	}
	harness.Verify(t, pairs, k.nodes()...)
}

// A pod that has lost its volume and cannot reach its peers looks like the first pod of a new cluster, so a lone pod
// must wait.
func TestKubernetesEmptyPodDoesNotBootstrapAlone(t *testing.T) {
	t.Parallel()
	needPods(t)
	k := newKubernetes(t, "default", "127.77.1.")
	k.start(0, t.TempDir())
	// Wait well past the 5 s after which a lone node would bootstrap if it had no list of founders.
	for range 100 {
		if k.pods[0].CheckReady() == nil {
			t.Fatal("a lone pod is ready")
		}
		time.Sleep(100 * time.Millisecond)
	}
	k.start(1, t.TempDir())
	k.start(2, t.TempDir())
	k.awaitReady()
	harness.CheckPeers(t, k.nodes()...)
}

// The cloned volumes contain production's addresses, and the pods share its secret. The clones restart once, so that
// their incarnation numbers are higher than production's.
func TestKubernetesClonesInAnotherNamespaceDoNotJoinOriginal(t *testing.T) {
	t.Parallel()
	needPods(t)
	production := newKubernetes(t, "production", "127.77.2.")
	volumes := []string{t.TempDir(), t.TempDir(), t.TempDir()}
	production.startAll(volumes)
	pairs := harness.NumberedPairs("key", 20)
	harness.Load(t, pairs, production.nodes()...)
	production.stopAll()
	copies := []string{t.TempDir(), t.TempDir(), t.TempDir()}
	for i, volume := range volumes {
		harness.Must(t, os.CopyFS(copies[i], os.DirFS(volume)))
	}
	production.started = 0 // the pods get their former addresses, as if a snapshot had been taken while they ran
	production.startAll(volumes)

	drill := newKubernetes(t, "drill", "127.77.3.")
	drill.startAll(copies)
	drill.stopAll()
	drill.startAll(copies)
	harness.Verify(t, pairs, drill.nodes()...)
	harness.Must(t, drill.pods[0].Put("written in", "drill"))
	harness.Must(t, production.pods[0].Put("written in", "production"))
	for _, k := range []*kubernetes{production, drill} {
		k.awaitReady()
		harness.VerifyValues(t, harness.Pairs{"written in": k.namespace}, k.nodes()...)
	}
}
