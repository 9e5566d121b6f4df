package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
)

const nodes = 3

// ours is a cluster of aiondb-ha.
type ours struct {
	cluster *localcluster.Cluster
	client  *api.Client
	url     string // of the leader
}

func startOurs(ctx context.Context, o options) (store, error) {
	binary, err := filepath.Abs(o.binary)
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp(o.dir, "aiondb-ha-")
	if err != nil {
		return nil, err
	}
	c, err := localcluster.New(localcluster.Config{Nodes: nodes, Binary: binary, Dir: dir})
	if err != nil {
		return nil, err
	}
	s := &ours{cluster: c}
	if err := c.StartAll(); err != nil {
		s.close()
		return nil, err
	}
	primary, err := c.WaitWhole(ctx)
	if err == nil {
		s.url = "http://" + c.Node(primary.NodeID).APIAddr
		s.client, err = api.NewClient(api.Config{Addresses: []string{c.Node(primary.NodeID).APIAddr}})
	}
	if err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

func (s *ours) put(ctx context.Context, key string, value []byte) error {
	_, err := s.client.Put(ctx, key, value)
	return err
}

func (s *ours) get(ctx context.Context, key string) error {
	_, err := s.client.Get(ctx, key)
	return err
}

func (s *ours) plain() client { return oursPlain{newPlain(s.url)} }

func (s *ours) close() {
	if s.client != nil {
		s.client.Close()
	}
	s.cluster.Shutdown(false)
}

// etcd is a cluster of etcd with its default settings.
type etcd struct {
	processes []*exec.Cmd
	client    *clientv3.Client
}

func startEtcd(ctx context.Context, o options) (store, error) {
	binary, err := exec.LookPath(o.etcd)
	if err != nil {
		return nil, fmt.Errorf("%w: install etcd, in Debian the package etcd-server, or name the program with -etcd", err)
	}
	var clients, peers [nodes]string
	var members []string
	for i := range nodes {
		if clients[i], err = freeAddress(); err != nil {
			return nil, err
		}
		if peers[i], err = freeAddress(); err != nil {
			return nil, err
		}
		members = append(members, fmt.Sprintf("n%d=%s", i, peers[i]))
	}
	s := &etcd{}
	for i := range nodes {
		dir, err := os.MkdirTemp(o.dir, "etcd-")
		if err != nil {
			s.close()
			return nil, err
		}
		log, err := os.Create(dir + ".log")
		if err != nil {
			s.close()
			return nil, err
		}
		cmd := exec.Command(binary, "--name", fmt.Sprintf("n%d", i), "--data-dir", dir,
			"--listen-client-urls", clients[i], "--advertise-client-urls", clients[i],
			"--listen-peer-urls", peers[i], "--initial-advertise-peer-urls", peers[i],
			"--initial-cluster", strings.Join(members, ","), "--initial-cluster-state", "new")
		cmd.Stdout, cmd.Stderr = log, log
		err = cmd.Start()
		_ = log.Close() // the process has its own descriptor
		if err != nil {
			s.close()
			return nil, err
		}
		s.processes = append(s.processes, cmd)
	}
	leader, err := etcdLeader(ctx, clients[:])
	if err == nil {
		s.client, err = clientv3.New(clientv3.Config{Endpoints: []string{leader}, Logger: zap.NewNop()})
	}
	if err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

// etcdLeader waits until there is a leader, and returns its address for clients.
func etcdLeader(ctx context.Context, addresses []string) (string, error) {
	client, err := clientv3.New(clientv3.Config{Endpoints: addresses, Logger: zap.NewNop()})
	if err != nil {
		return "", err
	}
	defer func() { _ = client.Close() }()
	for ctx.Err() == nil {
		for _, address := range addresses {
			asking, cancel := context.WithTimeout(ctx, time.Second)
			status, err := client.Status(asking, address)
			cancel()
			if err == nil && status.Leader != 0 && status.Leader == status.Header.MemberId {
				return address, nil
			}
		}
	}
	return "", errors.New("etcd has no leader")
}

func (s *etcd) put(ctx context.Context, key string, value []byte) error {
	_, err := s.client.Put(ctx, key, string(value))
	return err
}

func (s *etcd) get(ctx context.Context, key string) error {
	answer, err := s.client.Get(ctx, key)
	if err == nil && answer.Count != 1 {
		err = fmt.Errorf("etcd: %s: %d keys", key, answer.Count)
	}
	return err
}

func (s *etcd) plain() client { return etcdPlain{newPlain(s.client.Endpoints()[0])} }

func (s *etcd) close() {
	if s.client != nil {
		_ = s.client.Close()
	}
	for _, p := range s.processes {
		_ = p.Process.Kill()
		_ = p.Wait()
	}
}

func freeAddress() (string, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	defer func() { _ = l.Close() }()
	return "http://" + l.Addr().String(), nil
}
