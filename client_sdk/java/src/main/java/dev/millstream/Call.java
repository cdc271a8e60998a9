package dev.millstream;

import io.grpc.ClientCall;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;

/** A gRPC call whose callbacks run on the event loop, and never after it has ended. */
final class Call<Q, A> extends ClientCall.Listener<A> {
  /** The name that the JDK has for this is taken by our consumer. */
  interface Callback<T> {
    void accept(T value);
  }

  final String address;
  private final EventLoop loop;
  private final ClientCall<Q, A> call;
  private final MethodDescriptor.MethodType type;
  private final Callback<A> onAnswer;
  private final Callback<MillstreamException> onFailure;
  private boolean ended;

  Call(
      EventLoop loop,
      String address,
      ClientCall<Q, A> call,
      MethodDescriptor.MethodType type,
      Callback<A> onAnswer,
      Callback<MillstreamException> onFailure) {
    this.loop = loop;
    this.address = address;
    this.call = call;
    this.type = type;
    this.onAnswer = onAnswer;
    this.onFailure = onFailure;
  }

  static boolean underWay(Call<?, ?> call) {
    return call != null && !call.ended;
  }

  static void cancel(Call<?, ?> call) {
    if (underWay(call)) {
      call.ended = true;
      call.call.cancel("no longer needed", null);
    }
  }

  void start(Q request) {
    call.start(this, new Metadata());
    requestNext();
    send(request);
    if (type.clientSendsOneMessage()) {
      call.halfClose();
    }
  }

  void send(Q request) {
    call.sendMessage(request);
  }

  /** Lets one more message in. Until then flow control holds the server back. */
  void requestNext() {
    call.request(1);
  }

  /** Ends a stream as if it had a deadline. */
  void timeOut() {
    cancel(this);
    onFailure.accept(Errors.timedOut(address + " did not respond", null));
  }

  @Override
  public void onMessage(A answer) {
    if (!ended) {
      ended = type.serverSendsOneMessage();
      try {
        onAnswer.accept(answer);
      } catch (Throwable cause) { // gRPC would swallow it, and leave the state half changed
        loop.crash(cause);
      }
    }
  }

  @Override
  public void onClose(Status status, Metadata trailers) {
    if (!ended) {
      ended = true;
      try {
        if (status.getCause() instanceof Error error) {
          throw error; // such as a lack of memory for the response
        }
        onFailure.accept(Errors.ofCall(address, status, trailers));
      } catch (Throwable cause) {
        loop.crash(cause);
      }
    }
  }
}
