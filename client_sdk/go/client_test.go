package millstream

import (
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
)

func TestBadSettingsAreRefused(t *testing.T) {
	address := startBroker(t).address.String()
	for _, option := range []Option{WithCompression("zip"), WithGroup("g"), WithLinger(time.Hour), WithStart("first"), WithPartitioner("fnv"), WithSessionTimeout(10000)} {
		failsWith(t, errorOf(New(t.Context(), []string{address}, option)), "INVALID_CONFIG")
	}
	for _, addrs := range [][]string{nil, {"http://" + address}, {address + "," + address}} {
		failsWith(t, errorOf(New(t.Context(), addrs)), "INVALID_CONFIG")
	}
	failsWith(t, errorOf(LoadTLS("LICENSE", "", "")), "INVALID_CONFIG")
}

func TestBadCallsAreRefused(t *testing.T) {
	c, ctx := startBroker(t).client(t), t.Context()
	failsWith(t, errorOf(c.Send(ctx, Record{})), "INVALID_TOPIC_NAME")
	failsWith(t, errorOf(c.Send(ctx, Record{Topic: "t", Value: make([]byte, 2<<20)})), "RECORD_TOO_LARGE")
	failsWith(t, errorOf(c.Send(ctx, Record{Topic: "t", Headers: []Header{{Name: "\xff"}}})), "INVALID_REQUEST")
	failsWith(t, errorOf(c.SendTo(ctx, 2, Record{Topic: "t"})), "UNKNOWN_PARTITION")
	failsWith(t, errorOf(Receipt{}.Wait(ctx)), "INVALID_REQUEST")
	failsWith(t, errorOf(c.Poll(ctx)), "INVALID_CONFIG")
	failsWith(t, c.Commit(ctx), "INVALID_CONFIG")
	failsWith(t, c.Seek(TopicPartition{"t", 0}, 0), "INVALID_REQUEST")
}

func TestMutualTLS(t *testing.T) {
	issuer := httptest.NewTLSServer(nil) // only for its certificate
	issuer.Close()
	config := &tls.Config{Certificates: issuer.TLS.Certificates, RootCAs: x509.NewCertPool(), ClientAuth: tls.RequireAnyClientCert}
	config.RootCAs.AddCert(issuer.Certificate())
	b := startBroker(t, grpc.Creds(credentials.NewTLS(config)))
	b.client(t, WithTLS(config))
	failsWith(t, errorOf(New(briefly(t), []string{b.address.String()}, WithTLS(&tls.Config{RootCAs: config.RootCAs}))), "TIMED_OUT")
}

func TestTroubleIsLoggedOnce(t *testing.T) {
	var out strings.Builder
	w := warnings{logger: slog.New(slog.NewTextHandler(&out, nil)), logged: map[[2]string]time.Time{}}
	for n := range 10 {
		w.log("trouble", newError("UNAVAILABLE", "attempt %d", n))
	}
	w.close()
	equal(t, strings.Count(out.String(), "\n"), 1)
}
