"""gRPC server reflection, v1 and v1alpha: lets command-line tools call the public services by name.

grpcio-reflection serves v1alpha only, does not find methods, and describes everything that the
process has loaded, including messages between nodes. This implementation describes only the public
services, the files that they import, and the details of errors. The messages of both versions have
the same encoding.
"""

from collections.abc import Iterable, Iterator
from typing import Any

import grpc
from google.protobuf import descriptor_pool
from google.protobuf.descriptor import FileDescriptor
from google.protobuf.descriptor_pb2 import (
    DescriptorProto,
    EnumDescriptorProto,
    FieldDescriptorProto,
    FileDescriptorProto,
)
from google.rpc import error_details_pb2
from grpc_reflection.v1alpha import reflection_pb2 as pb

from millstream_server.runtime.rpc.access import Operation, always
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.rows import MethodRow, RequestStream, ServiceRows

SERVICE_NAMES = (
    "grpc.reflection.v1.ServerReflection",
    "grpc.reflection.v1alpha.ServerReflection",
)
_ALPHA_PACKAGE, _PACKAGE = "grpc.reflection.v1alpha", "grpc.reflection.v1"
_NOT_FOUND: int = grpc.StatusCode.NOT_FOUND.value[0]


class Reflection:
    """Responds to reflection requests about a set of services."""

    def __init__(self, services: Iterable[str]) -> None:
        """``services`` are full names. Their generated code must already be imported."""
        self._services = sorted({*services, *SERVICE_NAMES})
        self._files: dict[str, FileDescriptorProto] = {}
        self._add(_first_version())
        # Command-line tools show the details of an error if they can look up their types.
        self._add_with_imports(error_details_pb2.DESCRIPTOR)
        for name in self._services:
            if name != SERVICE_NAMES[0]:
                self._add_with_imports(descriptor_pool.Default().FindServiceByName(name).file)
        self._file_of = {
            symbol: file for file in self._files.values() for symbol in _symbols_of(file)
        }

    def _add_with_imports(self, descriptor: FileDescriptor) -> None:
        if descriptor.name not in self._files:
            file = FileDescriptorProto()
            descriptor.CopyToProto(file)  # type: ignore[no-untyped-call,unused-ignore]
            self._add(file)
            for imported in descriptor.dependencies:
                self._add_with_imports(imported)

    def _add(self, file: FileDescriptorProto) -> None:
        for message in _messages_of(file.message_type):
            for field in message.field:
                # Generated Python code does not set it, but clients in Go use it.
                field.json_name = field.json_name or _json_name(field.name)
        self._files[file.name] = file

    async def serve(self, stream: RequestStream, caller: Caller) -> None:
        """Respond to each request on a stream."""
        while (request := await stream.read()) is not grpc.aio.EOF:
            await stream.write(self.answer(request))

    def answer(self, request: Any) -> Any:
        """The ``ServerReflectionResponse`` to a ``ServerReflectionRequest``."""
        response = pb.ServerReflectionResponse(valid_host=request.host, original_request=request)
        kind = request.WhichOneof("message_request")
        if kind == "list_services":
            names = [pb.ServiceResponse(name=name) for name in self._services]
            response.list_services_response.service.extend(names)
            return response
        if kind == "all_extension_numbers_of_type":
            name = request.all_extension_numbers_of_type
            if name in self._file_of:  # no public message has extensions
                response.all_extension_numbers_response.base_type_name = name
                return response
        found = None
        if kind == "file_by_filename":
            found = self._files.get(request.file_by_filename)
        elif kind == "file_containing_symbol":
            found = self._file_of.get(request.file_containing_symbol)
        if found is None:
            response.error_response.error_code = _NOT_FOUND
            response.error_response.error_message = "no public file, service or message matches"
        else:
            response.file_descriptor_response.file_descriptor_proto.extend(
                file.SerializeToString() for file in self._with_imports(found)
            )
        return response

    def _with_imports(self, file: FileDescriptorProto) -> list[FileDescriptorProto]:
        """The file and everything that it imports, each once."""
        found = {file.name: file}
        for name in file.dependency:
            found.update(
                (imported.name, imported) for imported in self._with_imports(self._files[name])
            )
        return list(found.values())


REFLECTION_SERVICES = [
    ServiceRows(
        pb.DESCRIPTOR.services_by_name["ServerReflection"],
        MethodRow("ServerReflectionInfo", Reflection.serve, Operation.NONE, always()),
        name=name,
    )
    for name in SERVICE_NAMES
]


def _first_version() -> FileDescriptorProto:
    """The file of v1. It differs from that of v1alpha only in its package."""
    file = FileDescriptorProto.FromString(pb.DESCRIPTOR.serialized_pb)
    file.name = "grpc/reflection/v1/reflection.proto"
    file.package = _PACKAGE
    for message in _messages_of(file.message_type):
        for field in message.field:
            if field.type_name:
                field.type_name = field.type_name.replace(_ALPHA_PACKAGE, _PACKAGE)
    for method in file.service[0].method:
        method.input_type = method.input_type.replace(_ALPHA_PACKAGE, _PACKAGE)
        method.output_type = method.output_type.replace(_ALPHA_PACKAGE, _PACKAGE)
    return file


def _messages_of(messages: Iterable[DescriptorProto]) -> Iterator[DescriptorProto]:
    """The messages and all messages nested in them."""
    for message in messages:
        yield message
        yield from _messages_of(message.nested_type)


def _json_name(name: str) -> str:
    """``topic_id`` becomes ``topicId``, as protoc does it."""
    first, *others = name.split("_")
    return first + "".join(part[:1].upper() + part[1:] for part in others)


def _symbols_of(file: FileDescriptorProto) -> Iterator[str]:
    """Full names of everything that a file declares."""
    scope = file.package
    yield from _symbols_within(scope, file.message_type, file.enum_type)
    for service in file.service:
        yield f"{scope}.{service.name}"
        for method in service.method:
            yield f"{scope}.{service.name}.{method.name}"


def _symbols_within(
    scope: str, messages: Iterable[DescriptorProto], enums: Iterable[EnumDescriptorProto]
) -> Iterator[str]:
    for enum in enums:
        yield f"{scope}.{enum.name}"
        # The scope of enum values is the one that contains their enum.
        yield from (f"{scope}.{value.name}" for value in enum.value)
    for message in messages:
        inner = f"{scope}.{message.name}"
        yield inner
        named: list[FieldDescriptorProto] = [*message.field, *message.oneof_decl]  # type: ignore[list-item]
        yield from (f"{inner}.{descriptor.name}" for descriptor in named)
        yield from _symbols_within(inner, message.nested_type, message.enum_type)
