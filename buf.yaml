version: v2
modules:
  - path: protos
lint:
  use:
    - STANDARD
    - COMMENTS
# Of the public API: programs are compiled against its names. tools/checks/protos_unbroken has the rules of the other package.
breaking:
  use:
    - FILE
  except:
    # No public field is ever removed, so a number that a release reserved was never in use: a later version may declare it.
    - RESERVED_MESSAGE_NO_DELETE
    # Says that a method only reads; the calls themselves stay the same.
    - RPC_SAME_IDEMPOTENCY_LEVEL
  ignore:
    - protos/millstream_server
