package node

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strconv"

	"pipelinedht/cmd/internal/node/security"
	"pipelinedht/partition/logsample"
	"pipelinedht/transport"
)

// port is the node's one port, for clients and other nodes alike.
type port struct {
	listener   net.Listener
	address    string                // the advertised host:port
	handshakes *transport.Handshakes // nil without TLS
}

// listen opens the port. If nodes or clients use TLS, it adds a listener that distinguishes node connections from
// client connections.
func (p *port) listen(ctx context.Context, cfg *Config, sec *security.Guard, maxHandshakes int, log *slog.Logger) error {
	if err := p.open(ctx, cfg, log); err != nil {
		return err
	}
	if sec.Credentials == nil && sec.Certificate == nil {
		return nil
	}

	handshakeLog := logsample.Logger(log) // rate-limited, because anyone who reaches the port can cause these lines
	secured := &transport.Listener{Listener: p.listener, Credentials: sec.Credentials, Logger: handshakeLog}
	p.handshakes = secured.Handshakes()
	p.handshakes.Limit = maxHandshakes
	if sec.Certificate != nil {
		secured.Clients = sec.Certificate.For
	}
	p.listener = secured
	return nil
}

// open binds the port, and sets the advertised address.
func (p *port) open(ctx context.Context, cfg *Config, log *slog.Logger) error {
	if cfg.Listener != nil {
		p.listener = cfg.Listener
		p.address = cfg.advertised(p.listener.Addr().String())
		return nil
	}

	if ip := net.ParseIP(cfg.Host); ip != nil && ip.IsUnspecified() {
		if err := cfg.security().CheckExposed(); err != nil {
			return fmt.Errorf("%w: %w", ErrConfig, err)
		}
		if cfg.Advertise == "" {
			return fmt.Errorf("%w: host %s means every address of this machine: set --advertise HOST:PORT to the address at which other "+
				"nodes can reach this node", ErrConfig, cfg.Host)
		}
	}

	host := cfg.Host
	if host == DefaultHost {
		host = "127.0.0.1" // a container may have neither /etc/hosts nor a name server
	}

	var lc net.ListenConfig
	ln, err := lc.Listen(ctx, "tcp", net.JoinHostPort(host, strconv.Itoa(cfg.Port)))
	if transport.IsAddrInUse(err) {
		return fmt.Errorf("port %d is in use. To run another node on this machine, "+
			"give another name, port and directory: --name peer2 --port %d --data-dir data2 --join localhost:%d. Or stop whatever uses the port (%w)",
			cfg.Port, cfg.Port+1, cfg.Port, err)
	}
	if err != nil {
		return fmt.Errorf("cannot open the port: %w", err)
	}
	p.listener = transport.Graceful(ln.(*net.TCPListener))

	tcp, ok := ln.Addr().(*net.TCPAddr)
	if !ok {
		return fmt.Errorf("cannot open the port: %v is not a TCP address", ln.Addr())
	}
	if !tcp.IP.IsLoopback() {
		if err := cfg.security().CheckExposed(); err != nil {
			return fmt.Errorf("%w: %w", ErrConfig, err)
		}
	}

	p.listenAtLocalhost(ctx, cfg, log, tcp)
	p.address = cfg.advertised(net.JoinHostPort(cfg.Host, strconv.Itoa(tcp.Port)))
	return nil
}

// listenAtLocalhost makes the node listen on localhost as well as at the given address, so that "dht status" on this
// machine can connect without TLS.
//
// localhost usually has two addresses, and some clients try only one, so the node listens on both. If it was given
// another loopback address, such as 127.0.0.2, it listens only there.
func (p *port) listenAtLocalhost(ctx context.Context, cfg *Config, log *slog.Logger, at *net.TCPAddr) {
	if at.IP.IsUnspecified() || (at.IP.IsLoopback() && cfg.Host != DefaultHost) {
		return
	}

	for _, ip := range []net.IP{net.IPv4(127, 0, 0, 1), net.IPv6loopback} {
		if ip.Equal(at.IP) {
			continue
		}

		var lc net.ListenConfig
		local, err := lc.Listen(ctx, "tcp", net.JoinHostPort(ip.String(), strconv.Itoa(at.Port)))
		switch {
		case err == nil:
			p.listener = transport.Both(p.listener, local)
		case transport.IsAddrInUse(err): // other errors mean that the machine lacks this address
			log.Info("another process uses this port on a loopback address, so connections to localhost may not reach this node", "error", err)
		}
	}
}
