package millstream

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func denialOf(resourceType, resource string) *Error {
	return callError("", must(status.New(codes.PermissionDenied, "no "+resource).WithDetails(&errdetails.ErrorInfo{
		Domain:   "millstream.dev",
		Reason:   "PERMISSION_DENIED",
		Metadata: map[string]string{"principal": "User:u", "operation": "READ", "resource_type": resourceType, "resource": resource},
	})).Err())
}

func TestDenialHasTheFieldsOfItsErrorInfo(t *testing.T) {
	e := denialOf("group", "g")
	equal(t, [4]string{e.Principal, e.Operation, e.ResourceType, e.Resource}, [4]string{"User:u", "READ", "group", "g"})
}

func TestEqualDenialsAreReportedOncePerAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := denials{queued: map[string]time.Time{}}
		for range 2 {
			for _, topic := range []string{"a", "a", "b"} {
				d.add(denialOf("topic", topic))
			}
			equal(t, d.take().Resource+d.take().Resource, "ab")
			d.add(denialOf("topic", "a"))
			equal(t, d.take(), nil)
			time.Sleep(denialPause)
		}
	})
}

func TestDeniedMemberKeepsItsPartitionsAndJoinsAgain(t *testing.T) {
	for _, denial := range []*Error{denialOf("group", "g"), denialOf("topic", "t"), callbackError("outage")} {
		s := startMember(t)
		committed := inBackground(func() error { return s.Commit(t.Context()) })
		must(s.session.Recv())
		s.change(func(m *member) {
			m.broken(denial)
			m.retry.at = time.Time{}
		})
		failsWith(t, <-committed, denial.Reason)
		failsWith(t, errorOf(s.Poll(t.Context())), denial.Reason)
		equal(t, must(s.Poll(t.Context()))[0].Offset, 2)
		join := s.acceptJoin()
		equal(t, fmt.Sprintf("%s %v %d", join.MemberId, join.Topics, len(join.Owned)), "m [t] 1")
	}
}

func TestMemberLeavesOutAForbiddenTopicAndAddsItAgain(t *testing.T) {
	s := startMember(t)
	s.change(func(m *member) {
		m.cluster.topics = []string{"other", "t"}
		m.broken(denialOf("topic", "t"))
		m.includeAt = time.Now().Add(time.Hour)
	})
	equal(t, fmt.Sprint(s.acceptJoin().Topics), "[other]")
	equal(t, failsWith(t, s.Commit(t.Context()), "PERMISSION_DENIED").Resource, "t")
	equal(t, len(s.assign(2, 0).Topics), 0)
	s.change(func(m *member) { m.includeAt = time.Time{} })
	equal(t, fmt.Sprint(s.assign(3, 0).Topics), "[other t]")
}
