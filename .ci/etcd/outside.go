// Lets etcd's integration tests use members that are processes of their own: $STORE_PROGRAM.
package integration

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/testutil"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc"
)

type process struct {
	arguments []string
	port      int
	running   *exec.Cmd
	relay     *bridge
	id        uint64
}

var (
	processes sync.Map
	nextPort  = 22000
)

func (m *member) process() *process {
	p, _ := processes.LoadOrStore(m, &process{})
	return p.(*process)
}

func (c *cluster) Launch(t testutil.TB) {
	dir, base, peers := t.TempDir(), nextPort, []string{}
	nextPort += 40
	peer := func(i int) string { return fmt.Sprintf("http://127.0.0.1:%d", base+10+i) }
	for i := range c.Members {
		peers = append(peers, fmt.Sprintf("n%d=%s", i+1, peer(i)))
	}
	for i, m := range c.Members {
		p, name := m.process(), fmt.Sprintf("n%d", i+1)
		p.port = base + i
		p.arguments = []string{"--name", name, "--data-dir", filepath.Join(dir, name), "--listen-peer-urls", peer(i), "--initial-advertise-peer-urls", peer(i),
			"--initial-cluster", strings.Join(peers, ","), "--heartbeat-interval", "50", "--election-timeout", "500", "--log-level", "error"}
		if err := m.spawn(); err != nil {
			t.Fatal(err)
		}
	}
	for _, m := range c.Members {
		m.WaitOK(t)
	}
}

func (m *member) outsideURL() string {
	if m.ClientTLSInfo != nil {
		return fmt.Sprintf("https://localhost:%d", m.process().port)
	}
	return fmt.Sprintf("http://127.0.0.1:%d", m.process().port)
}

func (m *member) spawn() (err error) {
	p, url := m.process(), strings.Replace(m.outsideURL(), "localhost", "127.0.0.1", 1)
	if p.arguments == nil {
		return fmt.Errorf("the harness cannot add members")
	}
	all := append(append([]string{}, p.arguments...), "--listen-client-urls", url, "--advertise-client-urls", url,
		fmt.Sprint("--quota-backend-bytes=", m.QuotaBackendBytes), fmt.Sprint("--max-txn-ops=", m.MaxTxnOps), fmt.Sprint("--max-request-bytes=", m.MaxRequestBytes))
	if m.WatchProgressNotifyInterval > 0 {
		all = append(all, fmt.Sprint("--experimental-watch-progress-notify-interval=", m.WatchProgressNotifyInterval))
	} else if interval := v3rpc.GetProgressReportInterval().Truncate(time.Second); interval < 10*time.Minute {
		all = append(all, fmt.Sprint("--experimental-watch-progress-notify-interval=", interval))
	}
	if it := m.ClientTLSInfo; it != nil {
		all = append(all, "--cert-file", it.CertFile, "--key-file", it.KeyFile)
		if it.TrustedCAFile != "" {
			all = append(all, "--trusted-ca-file", it.TrustedCAFile)
		}
		if it.CRLFile != "" {
			all = append(all, "--client-crl-file", it.CRLFile)
		}
	}
	p.running = exec.Command(os.Getenv("STORE_PROGRAM"), all...)
	p.running.Env, p.running.Stderr, p.running.SysProcAttr = []string{}, os.Stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err = p.running.Start(); err != nil {
		return err
	}
	address := fmt.Sprintf("127.0.0.1:%d", p.port)
	for end := time.Now().Add(20 * time.Second); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		var probe net.Conn
		if probe, err = net.Dial("tcp", address); err == nil {
			probe.Close()
			break
		}
	}
	if err == nil && m.grpcListener != nil {
		p.relay, err = newBridge(dialer{network: "tcp", addr: address}, m.grpcListener)
	}
	return err
}

func (m *member) Launch() error { return m.spawn() }

func (m *member) Close() {
	if m.grpcBridge != nil {
		m.grpcBridge.Close()
		m.grpcBridge = nil
	}
	p := m.process()
	if p.running != nil {
		p.running.Process.Kill()
		p.running.Wait()
		p.running = nil
	}
	if p.relay != nil {
		p.relay.Close()
		p.relay = nil
	}
	for _, it := range append(append([]net.Listener{}, m.PeerListeners...), m.ClientListeners...) {
		it.Close()
	}
}

func (m *member) ask(path, body string) []byte {
	transport := &http.Transport{DisableKeepAlives: true}
	if m.ClientTLSInfo != nil {
		transport.TLSClientConfig, _ = m.ClientTLSInfo.ClientConfig()
	}
	method := map[bool]string{true: "GET", false: "POST"}[body == ""]
	request, _ := http.NewRequest(method, m.outsideURL()+path, strings.NewReader(body))
	response, err := (&http.Client{Transport: transport, Timeout: 2 * time.Second}).Do(request)
	if err != nil {
		return nil
	}
	defer response.Body.Close()
	all, _ := io.ReadAll(response.Body)
	return all
}

func (m *member) leader() uint64 {
	var status struct {
		Header struct {
			ID uint64 `json:"member_id,string"`
		}
		Leader uint64 `json:"leader,string"`
	}
	if json.Unmarshal(m.ask("/v3/maintenance/status", "{}"), &status); status.Header.ID != 0 {
		m.process().id = status.Header.ID
	}
	return status.Leader
}

func (m *member) ID() types.ID {
	m.leader()
	return types.ID(m.process().id)
}

func (m *member) WaitOK(t testutil.TB) {
	for end := time.Now().Add(20 * time.Second); time.Now().Before(end); time.Sleep(30 * time.Millisecond) {
		if bytes.Contains(m.ask("/health?exclude=NOSPACE", ""), []byte(`"true"`)) {
			return
		}
	}
	t.Logf("%s is not healthy", m.Name)
}

func (m *member) WaitStarted(t testutil.TB) { m.WaitOK(t) }

func (m *member) ElectionTimeout() time.Duration { return time.Second }

func (c *cluster) waitLeader(t testutil.TB, members []*member) int {
	for end := time.Now().Add(20 * time.Second); time.Now().Before(end); time.Sleep(30 * time.Millisecond) {
		for i, m := range members {
			if m.process().running != nil && m.leader() != 0 && m.leader() == m.process().id {
				m.WaitOK(t)
				return i
			}
		}
	}
	t.Fatalf("no leader")
	return -1
}

func (c *cluster) waitNoLeader(members []*member) {
	for _, m := range members {
		for m.process().running != nil && m.leader() != 0 {
			time.Sleep(50 * time.Millisecond)
		}
	}
}

func (m *member) Metric(name string, labels ...string) (string, error) {
lines:
	for _, line := range strings.Split(string(m.ask("/metrics", "")), "\n") {
		for _, label := range labels {
			if !strings.Contains(line, label) {
				continue lines
			}
		}
		if strings.HasPrefix(line, name) {
			return strings.Split(line, " ")[1], nil
		}
	}
	return "", nil
}
