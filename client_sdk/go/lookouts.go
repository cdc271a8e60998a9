package millstream

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	pb "millstream.dev/sdk/go/millstream/v1"
)

// Lookouts hear from two brokers which others the cluster gives up. A frozen broker keeps its
// connections open, and if it is the one whose metadata the client watches, nobody would tell the
// client. Of two, one is not that broker. At rest they send nothing.
const (
	lookouts     = 2
	lookoutPause = time.Second
)

func (c *cluster) keepLookingOut() {
	for c.await(c.life, func(v *view) bool { return len(v.addresses) >= lookouts }) == nil {
		addresses := slices.Collect(maps.Values(c.view.Load().addresses))
		for _, i := range rand.Perm(len(addresses)) {
			if _, taken := c.posted.LoadOrStore(addresses[i], true); !taken {
				c.lookOut(addresses[i])
				c.posted.Delete(addresses[i])
				break
			}
		}
		select {
		case <-time.After(lookoutPause):
		case <-c.life.Done():
			return
		}
	}
}

// lookOut returns when its call fails. What is wrong with the broker is for the real calls to tell.
func (c *cluster) lookOut(address string) {
	ctx, cancel := context.WithCancel(c.life)
	defer cancel()
	conn, err := c.connect(address)
	if err != nil {
		return
	}
	call, err := pb.NewMetadataServiceClient(conn).WatchCluster(ctx, new(pb.WatchClusterRequest))
	if err != nil {
		return
	}
	for change, err := call.Recv(); err == nil; change, err = call.Recv() {
		others, news := maps.Clone(c.view.Load().addresses), false
		for _, node := range change.Nodes {
			if node.Fenced && slices.Contains(node.Roles, pb.NodeRole_NODE_ROLE_BROKER) {
				news = news || others[node.NodeId] != "" || !change.Complete
				delete(others, node.NodeId)
			}
		}
		if news && len(others) > 0 {
			c.keepOnly(slices.Collect(maps.Values(others)))
		}
	}
}

// keepOnly ends the calls to all other addresses. A bootstrap address may be another name of the
// broker that was given up, so those are set aside too.
func (c *cluster) keepOnly(live []string) {
	c.bootstrapAside.Store(true)
	c.mu.Lock()
	if !slices.Contains(live, c.preferred) {
		c.preferred = live[rand.N(len(live))]
	}
	c.mu.Unlock()
	c.disconnectExcept(live)
}
