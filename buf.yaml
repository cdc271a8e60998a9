version: v2
modules:
  - path: protos
lint:
  use:
    - STANDARD
    - COMMENTS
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
