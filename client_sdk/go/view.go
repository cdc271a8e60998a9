package millstream

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	pb "millstream.dev/sdk/go/millstream/v1"
)

// view is the metadata at one version. It never changes, so it is read without a lock.
type view struct {
	clusterID string
	version   uint64
	// The brokers' token for the history that led to this version.
	history []byte
	// How often the cluster was restored from a backup or emptied while this client ran.
	restores int
	// The watch is down, so the cluster may have been restored since this view.
	stale bool
	// Of the brokers, by node id. Nil until one has answered.
	addresses map[uint32]string
	topics    map[string]*pb.Topic
	// Why the watch is down, if the credentials are the reason.
	loginError *Error
	// The denials for watched topics that the client may not describe, by name.
	denied map[string]*Error
	// Closed when there is a newer view.
	outdated chan struct{}
}

func (v *view) with(change *pb.WatchClusterResponse) *view {
	next := &view{
		clusterID: cmp.Or(change.ClusterId, v.clusterID),
		version:   change.Version,
		history:   v.history,
		restores:  v.restores,
		addresses: map[uint32]string{},
		topics:    map[string]*pb.Topic{},
		outdated:  make(chan struct{}),
	}
	if len(change.History) > 0 {
		next.history = change.History
	}
	if !change.Complete {
		maps.Copy(next.addresses, v.addresses)
		maps.Copy(next.topics, v.topics)
		next.denied = v.denied
	} else if change.Diverged || v.clusterID != "" && v.clusterID != next.clusterID {
		next.restores++
	}
	for _, id := range change.RemovedNodeIds {
		delete(next.addresses, id)
	}
	for _, node := range change.Nodes {
		delete(next.addresses, node.NodeId)
		if !node.Fenced && slices.Contains(node.Roles, pb.NodeRole_NODE_ROLE_BROKER) {
			next.addresses[node.NodeId] = net.JoinHostPort(strings.Trim(node.Host, "[]"), fmt.Sprint(node.Port))
		}
	}
	for _, id := range change.RemovedTopicIds {
		maps.DeleteFunc(next.topics, func(_ string, topic *pb.Topic) bool { return bytes.Equal(topic.TopicId, id) })
	}
	for _, topic := range change.Topics {
		next.topics[topic.Name] = topic
	}
	return next
}

// partitionID tells a partition from that of an earlier topic of the same name.
type partitionID struct {
	TopicPartition
	topicID string
}

func (v *view) has(p partitionID) bool {
	topic := v.topics[p.Topic]
	return topic != nil && string(topic.TopicId) == p.topicID && p.Partition < len(topic.Partitions)
}

// leader has no address while a partition is not led.
type leader struct {
	address string
	epoch   uint32
}

func (v *view) leader(p partitionID) leader {
	if v.has(p) {
		if partition := v.topics[p.Topic].Partitions[p.Partition]; partition.LeaderId != nil {
			return leader{v.addresses[*partition.LeaderId], partition.LeaderEpoch}
		}
	}
	return leader{}
}
