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
// manifest's arguments. A DNS server resolves the name of the headless service to the pods.
type kubernetes struct {
	t        *testing.T
	ipPrefix string // of the pods' addresses; host 1 is the DNS server
	args     []string
	service  struct { // the headless service
		name            string
		publishNotReady bool
	}
	secrets string // directory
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
			Spec struct{ Containers []struct{ Args []string } }
		}
	}
}

func newKubernetes(t *testing.T, ipPrefix string) *kubernetes {
	k := &kubernetes{t: t, ipPrefix: ipPrefix, secrets: t.TempDir()}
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
			k.args, k.service.name = o.Spec.Template.Spec.Containers[0].Args, o.Spec.ServiceName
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
		if q.Name.String() != k.service.name+".default.svc.cluster.local." {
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
	text := fmt.Sprintf("nameserver %s1\nsearch default.svc.cluster.local svc.cluster.local cluster.local\noptions ndots:5\n", k.ipPrefix)
	harness.Must(k.t, os.WriteFile(resolver, []byte(text), 0o644))
	mount := `mount --bind "$0" /etc/resolv.conf && exec "$@"`
	// The pods share one machine, so none may listen on 0.0.0.0.
	args := strings.NewReplacer("$(POD_NAME)", name, "$(POD_IP)", ip, "0.0.0.0", ip, "/etc/dht", k.secrets, "=/data", "="+volume)
	spec := harness.Spec{
		Name: name, Host: ip, Token: k.token, Prefix: []string{"unshare", "--mount", "sh", "-c", mount, resolver},
	}
	for _, arg := range k.args[1:] {
		spec.Args = append(spec.Args, args.Replace(arg))
	}
	p.Node = harness.NewNode(k.t, spec)
	k.mu.Lock()
	k.pods = append(k.pods, p)
	k.mu.Unlock()
	p.Launch(9876)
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

// The test starts the pods under each of a StatefulSet's pod management policies. With Parallel it then restarts all
// of them at once. Last comes a rolling update.
func TestLongKubernetesPodsBootstrapByHeadlessService(t *testing.T) {
	harness.Need(t, "mount")
	harness.NeedPermission(t, "make mounts of its own", "unshare", "--mount", "true")
	for i, policy := range []string{"Parallel", "OrderedReady"} {
		t.Run(policy, func(t *testing.T) {
			t.Parallel()
			k := newKubernetes(t, fmt.Sprintf("127.77.%d.", i))
			volumes := []string{t.TempDir(), t.TempDir(), t.TempDir()}
			startAll := func() {
				for i, volume := range volumes {
					k.start(i, volume)
					if policy == "OrderedReady" {
						k.awaitReady()
					}
				}
				k.awaitReady()
				harness.CheckPeers(t, k.nodes()...)
			}
			startAll()
			pairs := harness.NumberedPairs("key", 100)
			harness.Load(t, pairs, k.nodes()...)
			if policy == "Parallel" {
				harness.Must(t, harness.Concurrently(k.nodes(), (*harness.Node).Stop))
				startAll()
			}
			for i := len(volumes) - 1; i >= 0; i-- {
				at := slices.IndexFunc(k.pods, func(p *pod) bool { return p.Name == fmt.Sprint("dht-", i) })
				harness.Must(t, k.pods[at].Stop())
				k.start(i, volumes[i])
				k.awaitReady()
			}
			harness.Verify(t, pairs, k.nodes()...)
		})
	}
}
