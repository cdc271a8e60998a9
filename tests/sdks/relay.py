"""Stands between clients and a node, and loses, changes or makes up messages when a test asks."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from queue import SimpleQueue

import grpc
from google.protobuf import descriptor_pool, message_factory
from google.rpc import error_details_pb2, status_pb2

_CALLS_MAX = 200
_ANY_SIZE = ("grpc.max_receive_message_length", -1)


class Abort(Exception):
    """Ends a call with a status."""

    def __init__(self, code, message, trailers=()):
        self.code, self.message, self.trailers = code, message, trailers

    @classmethod
    def with_reason(cls, reason, message, **metadata):
        code = grpc.StatusCode.FAILED_PRECONDITION
        status = status_pb2.Status(code=code.value[0], message=message)
        info = error_details_pb2.ErrorInfo(
            reason=reason, domain="millstream.dev", metadata=metadata
        )
        status.details.add().Pack(info)
        return cls(code, message, [("grpc-status-details-bin", status.SerializeToString())])


class Relay(grpc.GenericRpcHandler):
    """``on_request`` and ``on_response`` have functions by method name, and any of them may raise
    Abort. One of the first may return an answer, and the node then never gets the request. One of
    the second may change its message."""

    def __init__(self):
        self.on_request, self.on_response = {}, {}
        self._server = grpc.server(ThreadPoolExecutor(_CALLS_MAX), [self], options=[_ANY_SIZE])
        self.address = f"127.0.0.1:{self._server.add_insecure_port('127.0.0.1:0')}"

    def start(self, node_address):
        options = [("grpc.enable_http_proxy", 0), ("grpc.initial_reconnect_backoff_ms", 100)]
        self._channel = grpc.insecure_channel(node_address, [*options, _ANY_SIZE])
        self._server.start()

    def stop(self):
        self._server.stop(None).wait()
        self._channel.close()

    def service(self, details):
        return grpc.stream_stream_rpc_method_handler(
            lambda requests, context: self._relay(details, requests, context)
        )

    def _relay(self, details, requests, context):
        method = descriptor_pool.Default().FindMethodByName(details.method[1:].replace("/", "."))
        answers = SimpleQueue()
        metadata = [one for one in details.invocation_metadata if one[0].startswith("millstream")]
        call = self._channel.stream_stream(details.method)(
            self._passed_on(method, requests, answers), metadata=metadata
        )
        context.add_callback(call.cancel)
        threading.Thread(target=self._pass_back, args=(method, call, answers), daemon=True).start()
        while isinstance(answer := answers.get(), bytes):
            yield answer
        if answer is not None:
            context.set_trailing_metadata(answer.trailers)
            context.abort(answer.code, answer.message)

    def _passed_on(self, method, requests, answers):
        with suppress(grpc.RpcError):  # the client went away
            for data in requests:
                hook = self.on_request.get(method.name)
                try:
                    answer = hook(_parsed(method.input_type, data)) if hook else None
                except Abort as abort:
                    answers.put(abort)
                    return
                if answer is None:
                    yield data
                else:
                    answers.put(answer.SerializeToString())

    def _pass_back(self, method, call, answers):
        try:
            for data in call:
                if hook := self.on_response.get(method.name):
                    message = _parsed(method.output_type, data)
                    hook(message)
                    data = message.SerializeToString()
                answers.put(data)
            answers.put(None)
        except Abort as abort:
            answers.put(abort)
        except grpc.RpcError as error:
            answers.put(Abort(error.code(), error.details(), error.trailing_metadata() or ()))


def _parsed(descriptor, data):
    return message_factory.GetMessageClass(descriptor).FromString(data)
