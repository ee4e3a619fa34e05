package httpapi_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"pipelinedht/httpapi"
	"pipelinedht/partition"
)

func TestPeersAreListedOneALine(t *testing.T) {
	f := start(t, httpapi.Limits{})
	f.ask(t, "GET", "/dht/peers", "").expect(t, 200, "peer3\r\npeer1\r\npeer2\r\n")
	a := f.ask(t, "GET", "/dht/peers", "", "Accept: application/json")
	a.expect(t, 200, `["peer3","peer1","peer2"]`+"\n")
	a.expectHeader(t, "Content-Type", "application/json")
}

func TestJoinHandsTheListOnAndReports(t *testing.T) {
	for _, method := range []string{"POST", "PUT"} {
		f := start(t, httpapi.Limits{})
		f.cluster.report = httpapi.JoinReport{Imported: 12, Replaced: 4, Lost: 3, Waiting: 5}
		a := f.ask(t, method, "/dht/join", "peer1:a:1\r\npeer2:b:2")
		a.expect(t, 200, "")
		a.expectHeader(t, "DHT-Imported", "12")
		a.expectHeader(t, "DHT-Import-Replaced", "4")
		a.expectHeader(t, "DHT-Import-Lost", "3")
		a.expectHeader(t, "DHT-Partitions-Waiting", "5")
		a.expectHeader(t, "DHT-Already-Member", "")
		want := []httpapi.Contact{{Name: "peer1", Address: "a:1"}, {Name: "peer2", Address: "b:2"}}
		if !slices.Equal(f.cluster.contacts, want) {
			t.Errorf("%s: joined %v, want %v", method, f.cluster.contacts, want)
		}
	}
}

func TestJoinOfAPeerSaysSo(t *testing.T) {
	f := start(t, httpapi.Limits{})
	f.cluster.report.AlreadyMember = true
	a := f.ask(t, "POST", "/dht/join", "peer1:a:1")
	a.expect(t, 200, "")
	a.expectHeader(t, "DHT-Already-Member", "true")
}

func TestChangesOfTheClusterThatAreRefused(t *testing.T) {
	for _, c := range []struct {
		name   string
		err    error
		status int
		words  string
	}{
		{"a name that is taken", fmt.Errorf("%w: the name peer3 is taken: give this node another", httpapi.ErrConflict), 409, "conflict: the name peer3 is taken"},
		{"a list that leads nowhere", fmt.Errorf("%w: this is the node itself", httpapi.ErrJoin), 400, "join refused: this is the node itself"},
		{"nobody there", fmt.Errorf("%w: no peer answers", partition.ErrUnavailable), 503, "no peer answers; try again"},
		{"nobody knows", partition.ErrUnknown, 504, "outcome unknown"},
		{"anything else", errors.New("the disk is on fire"), 500, "the disk is on fire"},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := start(t, httpapi.Limits{})
			f.cluster.fail = c.err
			f.ask(t, "POST", "/dht/join", "peer1:a:1").expectLine(t, c.status, c.words)
			f.ask(t, "POST", "/dht/leave", "").expectLine(t, c.status, c.words)
		})
	}
}

func TestLeave(t *testing.T) {
	f := start(t, httpapi.Limits{})
	for i, method := range []string{"GET", "POST"} {
		f.ask(t, method, "/dht/leave", "").expect(t, 200, "")
		if f.cluster.left != i+1 || f.cluster.alone {
			t.Errorf("%s: left %d times, want %d; alone: %v", method, f.cluster.left, i+1, f.cluster.alone)
		}
	}
	a := f.ask(t, "HEAD", "/dht/leave", "")
	a.expect(t, 405, "")
	a.expectHeader(t, "Allow", "GET, POST, DELETE")
	if f.cluster.left != 2 {
		t.Errorf("HEAD: left %d times, want none beyond the 2 before", f.cluster.left)
	}
	f.ask(t, "POST", "/dht/leave?alone=perhaps", "").expectLine(t, 400, "alone=true")
	f.ask(t, "POST", "/dht/leave?alone=false", "").expect(t, 200, "")
	if f.cluster.alone {
		t.Error("alone=false counts as true")
	}
	f.ask(t, "POST", "/dht/leave?alone=true", "").expect(t, 200, "")
	if !f.cluster.alone {
		t.Error("alone=true counts for nothing")
	}
}

func TestForget(t *testing.T) {
	f := start(t, httpapi.Limits{})
	f.cluster.forget = httpapi.ForgetReport{Lost: 3, Gone: true}
	a := f.ask(t, "POST", "/dht/forget", "peer2\r\n")
	a.expect(t, 200, "")
	a.expectHeader(t, "DHT-Partitions-Lost", "3")
	a.expectHeader(t, "DHT-Peer-Gone", "true")
	f.ask(t, "POST", "/dht/forget?lose-data=true", "peer2").expect(t, 200, "")
	f.ask(t, "POST", "/dht/forget?lose-data=false", "peer2").expect(t, 200, "")
	if want := []string{"peer2", "peer2 and its data", "peer2"}; !slices.Equal(f.cluster.forgot, want) {
		t.Errorf("forgot %q, want %q", f.cluster.forgot, want)
	}
	for _, query := range []string{"lose-data=perhaps", "lose-data", "lose-data=true&lose-data=true", "loose-data=true"} {
		f.ask(t, "POST", "/dht/forget?"+query, "peer2").expectLine(t, 400, "lose-data")
	}
	f.ask(t, "POST", "/dht/forget", "").expectLine(t, 400, "name of a peer")
	f.ask(t, "POST", "/dht/forget", "a\nb").expectLine(t, 400, "name of a peer")
	f.ask(t, "POST", "/dht/forget", strings.Repeat("p", 1000)).expectLine(t, 413, "at most")
	if len(f.cluster.forgot) != 3 {
		t.Errorf("forgot %q by bad requests", f.cluster.forgot[3:])
	}
	f.cluster.fail = fmt.Errorf("%w: no peer is named peer9", httpapi.ErrNoPeer)
	f.ask(t, "POST", "/dht/forget", "peer9").expectLine(t, 404, "no peer is named peer9")
}

func TestRingIsPrintedWithItsVersionAsETag(t *testing.T) {
	f := start(t, httpapi.Limits{})
	a := f.ask(t, "GET", "/dht/ring", "")
	a.expectHeader(t, "ETag", `"7"`)
	a.expectHeader(t, "Content-Type", "application/json")
	var ring struct {
		Version int
		Peers   []struct{ ID, Name, Address, State string }
		Table   []struct {
			Primary string
			InSync  []string `json:"in_sync"`
		}
	}
	if err := json.Unmarshal([]byte(a.body), &ring); err != nil || a.status != 200 {
		t.Fatalf("got %d %q: %v", a.status, a.body, err)
	}
	if ring.Version != 7 || len(ring.Peers) != 3 || ring.Peers[0].State != "active" || len(ring.Table) != fakePartitions ||
		ring.Table[0].Primary != "0000000000000002" {
		t.Errorf("got %+v", ring)
	}
	for tag, status := range map[string]int{`"7"`: 304, `W/"7"`: 304, "*": 304, `"6"`: 200, `"6", "7"`: 304, "7": 400} {
		if a := f.ask(t, "GET", "/dht/ring", "", "If-None-Match: "+tag); a.status != status {
			t.Errorf("If-None-Match: %s: got %d, want %d", tag, a.status, status)
		}
	}
}

func TestRingTellsWhereOneKeyLives(t *testing.T) {
	f := start(t, httpapi.Limits{})
	a := f.ask(t, "GET", "/dht/ring?key=a%2Fb%2B", "")
	var place struct {
		Version, Partition int
		Primary            struct{ Name, Address string }
		InSync             []struct{ Name string } `json:"in_sync"`
		Target             []struct{ Name string }
	}
	if err := json.Unmarshal([]byte(a.body), &place); err != nil || a.status != 200 {
		t.Fatalf("got %d %q: %v", a.status, a.body, err)
	}
	if want := int(partition.Of([]byte("a/b+"), fakePartitions)); place.Partition != want || place.Version != 7 {
		t.Errorf("got partition %d at version %d, want %d at 7", place.Partition, place.Version, want)
	}
	if place.Primary.Name != "peer2" || place.Primary.Address != "peer2:9876" || place.InSync[0].Name != "peer1" || place.Target[0].Name != "peer2" {
		t.Errorf("got %+v", place)
	}
	f.ask(t, "GET", "/dht/ring?key=", "").expectLine(t, 400, "0 bytes")
	if a := f.ask(t, "GET", "/dht/ring?key="+strings.Repeat("k", 64<<10), ""); a.status != 200 { // the first release stored such keys
		t.Errorf("a key of 64 KiB: got %d %q", a.status, a.body)
	}
	f.ask(t, "GET", "/dht/ring?key="+strings.Repeat("k", 64<<10+1), "").expectLine(t, 400, "65537 bytes")
	f.ask(t, "GET", "/dht/ring?key=%zz", "").expectLine(t, 400, "%zz")
	f.ask(t, "GET", "/dht/ring?keys=a", "").expectLine(t, 400, "takes key") // not the whole map
}

func TestNodeWithoutAMapSaysSo(t *testing.T) {
	f := start(t, httpapi.Limits{})
	f.cluster.ring = nil
	f.ask(t, "GET", "/dht/ring", "").expectLine(t, 503, "no map yet")
	f.ask(t, "GET", "/dht/peers", "").expectLine(t, 503, "no map yet")
	a := f.ask(t, "PUT", "/db/k", "v", "If-Match: x")
	a.expectLine(t, 400, "If-Match")
	a.expectHeader(t, "DHT-Served-By", "peer3")
}

func TestRecoverIsShownBeforeItIsDone(t *testing.T) {
	f := start(t, httpapi.Limits{})
	f.ask(t, "GET", "/dht/recover", "").expect(t, 200, `{"Name":"peer3"}`+"\n")
	if f.cluster.recovered != 0 {
		t.Error("GET has changed something")
	}
	f.ask(t, "POST", "/dht/recover", "").expect(t, 200, "")
	if f.cluster.recovered != 1 {
		t.Errorf("recovered %d times, want once", f.cluster.recovered)
	}
	f.cluster.fail = fmt.Errorf("%w: the majority is there", httpapi.ErrConflict)
	f.ask(t, "POST", "/dht/recover", "").expectLine(t, 409, "the majority is there")
}

func TestJoinListsThatCanBeRead(t *testing.T) {
	one, two := httpapi.Contact{Name: "peer1", Address: "a:1"}, httpapi.Contact{Name: "peer2", Address: "b.c-d_e:65535"}
	for _, c := range []struct {
		name, list string
		want       []httpapi.Contact
	}{
		{"one entry", "peer1:a:1", []httpapi.Contact{one}},
		{"one line", "peer1:a:1\r\n", []httpapi.Contact{one}},
		{"lines that end in CR LF", "peer1:a:1\r\npeer2:b.c-d_e:65535\r\n", []httpapi.Contact{one, two}},
		{"lines that end in LF", "peer1:a:1\npeer2:b.c-d_e:65535", []httpapi.Contact{one, two}},
		{"commas", "peer1:a:1,peer2:b.c-d_e:65535", []httpapi.Contact{one, two}},
		{"blanks", "peer1:a:1 peer2:b.c-d_e:65535", []httpapi.Contact{one, two}},
		{"all of them at once", "\n, peer1:a:1 ,\r\n\tpeer2:b.c-d_e:65535,,", []httpapi.Contact{one, two}},
		{"an IPv4 address", "p:127.0.0.1:9876", []httpapi.Contact{{Name: "p", Address: "127.0.0.1:9876"}}},
		{"an IPv6 address", "p:[::1]:9876", []httpapi.Contact{{Name: "p", Address: "[::1]:9876"}}},
		{"an IPv6 address with a zone", "p:[fe80::1%eth0]:9876", []httpapi.Contact{{Name: "p", Address: "[fe80::1%eth0]:9876"}}},
		{"names in any letters", "größe/1%:höst:1", []httpapi.Contact{{Name: "größe/1%", Address: "höst:1"}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			got, err := httpapi.ParseContacts(c.list)
			if err != nil || !slices.Equal(got, c.want) {
				t.Errorf("%q: got %v, %v, want %v", c.list, got, err, c.want)
			}
		})
	}
}

func TestJoinListsOfEveryWrongShape(t *testing.T) {
	for _, c := range []struct{ name, list, words string }{
		{"nothing", "", "the list is empty"},
		{"nothing but separators", " ,\r\n\t", "the list is empty"},
		{"a word", "peer1", `entry 1: "peer1" is not name:host:port`},
		{"an address without a name", "localhost:9876", `"localhost:9876" is not name:host:port`},
		{"an empty name", ":a:1", `":a:1" is not name:host:port`},
		{"an empty host", "p::1", "no host"},
		{"an empty port", "p:a:", `the port ""`},
		{"port 0", "p:a:0", `the port "0"`},
		{"a port above all", "p:a:65536", `the port "65536"`},
		{"a port that is a word", "p:a:http", `the port "http"`},
		{"a port with a sign", "p:a:+1", `the port "+1"`},
		{"an IPv6 address without brackets", "p:::1:9876", "brackets"},
		{"an IPv6 address that is none", "p:[::g]:9876", "no valid IPv6"},
		{"brackets that do not close", "p:[::1:9876", "is not host:port"},
		{"a URL", "http://a:1", `a '/' in its host: give host:port, no URL`},
		{"a bad entry after a good one", "p:a:1,garbage", `entry 2: "garbage"`},
		{"a name with NUL", "p\x00:a:1", "control"},
		{"a name with a blank that is no ASCII", "p\u00a0:a:1", "space"},
		{"a name that is not UTF-8", "\xff:a:1", "not UTF-8"},
		{"a host that is not UTF-8", "p:\xff:1", "in its host"},
		{"a name too long", strings.Repeat("n", 65) + ":a:1", "65 bytes: at most 64"},
		{"an entry without end", strings.Repeat("x", 60_000), "..."},
	} {
		t.Run(c.name, func(t *testing.T) {
			got, err := httpapi.ParseContacts(c.list)
			if !errors.Is(err, httpapi.ErrJoin) || !strings.Contains(err.Error(), c.words) {
				t.Errorf("%.40q: got %v, %v, want ErrJoin with %q", c.list, got, err, c.words)
			}
			if err != nil && len(err.Error()) > 300 {
				t.Errorf("%.40q: the error has %d bytes", c.list, len(err.Error()))
			}
		})
	}
}

func TestNames(t *testing.T) {
	for name, good := range map[string]bool{
		"peer1": true, "ü": true, "a.b/c%d": true, strings.Repeat("n", 64): true,
		"": false, strings.Repeat("n", 65): false, "a:b": false, "a b": false, "a,b": false, "a\nb": false, "\x7f": false, "\xc3": false,
	} {
		if err := httpapi.CheckName(name); (err == nil) != good {
			t.Errorf("name %q: got %v, want it good: %v", name, err, good)
		}
	}
}

func TestAJoinListIsShort(t *testing.T) {
	list := strings.Repeat("p:a:1\n", 32)
	if _, err := httpapi.ParseContacts(list); err != nil {
		t.Error(err)
	}
	if _, err := httpapi.ParseContacts(list + "p:a:1"); !errors.Is(err, httpapi.ErrJoin) {
		t.Errorf("33 entries: got %v, want ErrJoin", err)
	}
}

func FuzzJoinLists(f *testing.F) {
	for _, list := range []string{"p:a:1", "p:[::1]:1\r\nq:b:2", "", ":::", "p:a:1,,q", "\xff:\x00:1"} {
		f.Add(list)
	}
	f.Fuzz(func(t *testing.T, list string) {
		contacts, err := httpapi.ParseContacts(list)
		if err != nil {
			if !errors.Is(err, httpapi.ErrJoin) || contacts != nil {
				t.Fatalf("%q: got %v and error %v, want ErrJoin alone", list, contacts, err)
			}
			return
		}
		var lines []string
		for _, c := range contacts {
			if err := errors.Join(httpapi.CheckName(c.Name), httpapi.CheckAddress(c.Address)); err != nil {
				t.Fatalf("%q: got %v, which is refused elsewhere: %v", list, c, err)
			}
			lines = append(lines, c.Name+":"+c.Address)
		}
		again, err := httpapi.ParseContacts(strings.Join(lines, "\r\n"))
		if err != nil || !slices.Equal(again, contacts) {
			t.Fatalf("%q: got %v, written out and read again %v, %v", list, contacts, again, err)
		}
	})
}

// Who writes an unknown parameter expects an effect. Only monitoring adds parameters of its own.
func TestUnknownParametersAreRefused(t *testing.T) {
	f := start(t, httpapi.Limits{})
	for target, method := range map[string]string{
		"/db/k": "GET", "/db": "GET", "/dht/ring": "GET",
		"/dht/join": "POST", "/dht/leave": "POST", "/dht/forget": "POST", "/dht/recover": "POST",
	} {
		f.ask(t, method, target+"?x=1", "peer1:a:1").expectLine(t, 400, `unknown parameter "x"`)
	}
	if f.cluster.left+f.cluster.recovered+len(f.cluster.forgot)+len(f.cluster.contacts) > 0 {
		t.Error("a request with an unknown parameter was carried out")
	}
	for _, target := range []string{"/", "/healthz", "/readyz", "/metrics", "/help", "/dht/peers", "/dht/raft", "/dht/status"} {
		if a := f.ask(t, "GET", target+"?x=1", ""); a.status != 200 {
			t.Errorf("%s?x=1: got %d, want 200", target, a.status)
		}
	}
}

func TestDeleteCancelsALeaveAndNeverBeginsOne(t *testing.T) {
	f := start(t, httpapi.Limits{})
	f.ask(t, "DELETE", "/dht/leave", "").expect(t, 200, "")
	f.ask(t, "DELETE", "/dht/leave?alone=true", "").expectLine(t, 400, "unknown parameter")
	f.ask(t, "POST", "/dht/leave?cancel=true", "").expectLine(t, 400, "unknown parameter")
	if f.cluster.cancelled != 1 || f.cluster.left != 0 {
		t.Errorf("got %d cancels and %d leaves, want 1 and 0", f.cluster.cancelled, f.cluster.left)
	}
}
