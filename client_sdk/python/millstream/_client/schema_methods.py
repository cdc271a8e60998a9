"""The RPCs of the schema registry."""

from millstream.shared.rpc_method import method_of
from millstream.v1 import schema_service_pb2 as pb

REGISTER_SCHEMA = method_of(pb.RegisterSchemaRequest, pb.RegisterSchemaResponse, slow=True)
LOOK_UP_SCHEMA = method_of(pb.LookUpSchemaRequest, pb.LookUpSchemaResponse, slow=True)
CHECK_SCHEMA = method_of(pb.CheckSchemaRequest, pb.CheckSchemaResponse, slow=True)
GET_SCHEMA = method_of(pb.GetSchemaRequest, pb.GetSchemaResponse)
GET_SCHEMA_VERSION = method_of(pb.GetSchemaVersionRequest, pb.GetSchemaVersionResponse)
LIST_SUBJECTS = method_of(pb.ListSubjectsRequest, pb.ListSubjectsResponse)
DELETE_SCHEMAS = method_of(pb.DeleteSchemasRequest, pb.DeleteSchemasResponse, idempotent=False)
GET_SCHEMA_SETTINGS = method_of(pb.GetSchemaSettingsRequest, pb.GetSchemaSettingsResponse)
ALTER_SCHEMA_SETTINGS = method_of(pb.AlterSchemaSettingsRequest, pb.AlterSchemaSettingsResponse)
IMPORT_SCHEMAS = method_of(pb.ImportSchemasRequest, pb.ImportSchemasResponse, slow=True)
