version: v2
modules:
  - path: protos
lint:
  use:
    - STANDARD
    - COMMENTS
  ignore_only:
    # The transaction coordinator takes the public messages that other nodes pass on to it.
    RPC_REQUEST_RESPONSE_UNIQUE:
      - protos/millstream/v1/transaction_service.proto
      - protos/millstream_server/v1/transaction_services.proto
    RPC_REQUEST_STANDARD_NAME:
      - protos/millstream_server/v1/transaction_services.proto
    RPC_RESPONSE_STANDARD_NAME:
      - protos/millstream_server/v1/transaction_services.proto
# These rules apply to the public API, whose names programs are compiled against.
# tools/checks/protos_unbroken has the rules for the internal protos.
breaking:
  use:
    - FILE
  except:
    # No public field is ever removed, so a number that a release reserved was never in use: a later version may declare it.
    - RESERVED_MESSAGE_NO_DELETE
    # This option only declares that a method has no side effects. It does not change the calls.
    - RPC_SAME_IDEMPOTENCY_LEVEL
  ignore:
    - protos/millstream_server
