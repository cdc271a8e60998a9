package dev.millstream;

import com.google.protobuf.Any;
import com.google.protobuf.ByteString;
import com.google.rpc.ErrorInfo;
import dev.millstream.v1.AllocateProducerIdRequest;
import dev.millstream.v1.AllocateProducerIdResponse;
import dev.millstream.v1.BrokerServiceGrpc;
import dev.millstream.v1.DescribeTopicsRequest;
import dev.millstream.v1.DescribeTopicsResponse;
import dev.millstream.v1.FetchOffsetsRequest;
import dev.millstream.v1.FetchOffsetsResponse;
import dev.millstream.v1.GroupCoordinatorServiceGrpc;
import dev.millstream.v1.Left;
import dev.millstream.v1.ListOffsetsRequest;
import dev.millstream.v1.ListOffsetsResponse;
import dev.millstream.v1.MetadataServiceGrpc;
import dev.millstream.v1.OffsetAnswer;
import dev.millstream.v1.Partition;
import dev.millstream.v1.PublishRequest;
import dev.millstream.v1.PublishResponse;
import dev.millstream.v1.SessionRequest;
import dev.millstream.v1.SessionResponse;
import dev.millstream.v1.SubscribeRequest;
import dev.millstream.v1.SubscribeResponse;
import dev.millstream.v1.Topic;
import dev.millstream.v1.WatchClusterRequest;
import dev.millstream.v1.WatchClusterResponse;
import io.grpc.Server;
import io.grpc.Status;
import io.grpc.netty.shaded.io.grpc.netty.NettyServerBuilder;
import io.grpc.protobuf.StatusProto;
import io.grpc.stub.StreamObserver;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.util.ArrayDeque;
import java.util.Collections;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;

/** A broker with one topic, whose publishes, subscriptions and sessions the test answers. */
final class ScriptedBroker implements AutoCloseable {
  static final TopicPartition PARTITION = new TopicPartition("orders", 0);
  static final ByteString TOPIC_ID = ByteString.copyFromUtf8("0123456789abcdef");

  final BlockingQueue<Asked<PublishRequest, PublishResponse>> publishes =
      new LinkedBlockingQueue<>();
  final BlockingQueue<Asked<SubscribeRequest, SubscribeResponse>> subscriptions =
      new LinkedBlockingQueue<>();
  final BlockingQueue<Asked<SessionRequest, SessionResponse>> session = new LinkedBlockingQueue<>();
  private final Queue<StreamObserver<WatchClusterResponse>> watches = new ArrayDeque<>();
  private final Server server;
  private Topic topic = topic(TOPIC_ID, 1).build();

  record Asked<Q, A>(Q request, StreamObserver<A> answers) {
    void refuse(String reason, String advice) {
      fail(reason, Map.of("retry", advice));
    }

    void deny(String type, String name) {
      fail(
          "PERMISSION_DENIED",
          Map.of(
              "principal", "User:u", "operation", "READ", "resource_type", type, "resource", name));
    }

    private void fail(String reason, Map<String, String> metadata) {
      var info =
          ErrorInfo.newBuilder()
              .setDomain("millstream.dev")
              .setReason(reason)
              .putAllMetadata(metadata);
      var status =
          com.google.rpc.Status.newBuilder()
              .setCode(Status.Code.ABORTED.value())
              .addDetails(Any.pack(info.build()));
      answers.onError(StatusProto.toStatusRuntimeException(status.build()));
    }
  }

  ScriptedBroker() throws IOException {
    this("127.0.0.1", 0);
  }

  ScriptedBroker(String host, int port) throws IOException {
    var services = new Services();
    server =
        NettyServerBuilder.forAddress(new InetSocketAddress(host, port))
            .maxConcurrentCallsPerConnection(1_000)
            .addService(MetadataServiceGrpc.bindService(services))
            .addService(BrokerServiceGrpc.bindService(services))
            .addService(GroupCoordinatorServiceGrpc.bindService(services))
            .build()
            .start();
  }

  static <A> void answer(StreamObserver<A> answers, A answer) {
    answers.onNext(answer);
    answers.onCompleted();
  }

  static Topic.Builder topic(ByteString id, int partitions) {
    return Topic.newBuilder()
        .setName(PARTITION.topic())
        .setTopicId(id)
        .addAllPartitions(Collections.nCopies(partitions, Partition.getDefaultInstance()));
  }

  synchronized void changeTopic(Topic.Builder changed) {
    topic = changed.build();
    watches.forEach(one -> one.onNext(WatchClusterResponse.newBuilder().addTopics(topic).build()));
  }

  int port() {
    return server.getPort();
  }

  String address() {
    return "127.0.0.1:" + port();
  }

  @Override
  public void close() {
    server.shutdownNow();
  }

  private final class Services
      implements MetadataServiceGrpc.AsyncService,
          BrokerServiceGrpc.AsyncService,
          GroupCoordinatorServiceGrpc.AsyncService {
    @Override
    public void watchCluster(
        WatchClusterRequest request, StreamObserver<WatchClusterResponse> answers) {
      synchronized (ScriptedBroker.this) {
        watches.add(answers);
        var all = WatchClusterResponse.newBuilder().setComplete(true).addTopics(topic);
        answers.onNext(all.build());
      }
    }

    @Override
    public void describeTopics(
        DescribeTopicsRequest request, StreamObserver<DescribeTopicsResponse> answers) {
      answer(answers, DescribeTopicsResponse.getDefaultInstance());
    }

    @Override
    public void allocateProducerId(
        AllocateProducerIdRequest request, StreamObserver<AllocateProducerIdResponse> answers) {
      answer(answers, AllocateProducerIdResponse.newBuilder().setProducerId(7).build());
    }

    @Override
    public void publish(PublishRequest request, StreamObserver<PublishResponse> answers) {
      publishes.add(new Asked<>(request, answers));
    }

    @Override
    public void subscribe(SubscribeRequest request, StreamObserver<SubscribeResponse> answers) {
      subscriptions.add(new Asked<>(request, answers));
    }

    @Override
    public void listOffsets(
        ListOffsetsRequest request, StreamObserver<ListOffsetsResponse> answers) {
      var result = OffsetAnswer.newBuilder();
      answer(answers, ListOffsetsResponse.newBuilder().addAnswers(result).build());
    }

    @Override
    public void fetchOffsets(
        FetchOffsetsRequest request, StreamObserver<FetchOffsetsResponse> answers) {
      answer(answers, FetchOffsetsResponse.getDefaultInstance());
    }

    @Override
    public StreamObserver<SessionRequest> session(StreamObserver<SessionResponse> answers) {
      return new StreamObserver<>() {
        @Override
        public void onNext(SessionRequest request) {
          if (request.hasLeave()) {
            answer(
                answers, SessionResponse.newBuilder().setLeft(Left.getDefaultInstance()).build());
          }
          session.add(new Asked<>(request, answers));
        }

        @Override
        public void onError(Throwable error) {}

        @Override
        public void onCompleted() {}
      };
    }
  }
}
