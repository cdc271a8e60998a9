"""Errors for transactions; the complete tree is in ``_errors``."""

from millstream._errors.base import MillstreamError


class TransactionError(MillstreamError):
    """The transaction cannot continue as requested."""


class ProducerFencedError(TransactionError):
    """Another producer has taken over this transactional.id."""

    code = "PRODUCER_FENCED"
    fatal = True


class InvalidTransactionStateError(TransactionError):
    """The call is not allowed in the transaction's current state."""

    code = "INVALID_TRANSACTION_STATE"


class ConcurrentTransactionsError(TransactionError):
    """The coordinator is still completing the previous transaction."""

    code = "CONCURRENT_TRANSACTIONS"
    retriable = True


class InvalidTransactionTimeoutError(TransactionError):
    """transaction.timeout.ms exceeds the coordinator's transaction.max.timeout.ms."""

    code = "INVALID_TRANSACTION_TIMEOUT"


class UnknownTransactionalIdError(TransactionError):
    """The transactional id has never been used, or has expired."""

    code = "UNKNOWN_TRANSACTIONAL_ID"


class InvalidProducerIdMappingError(TransactionError):
    """The producer id does not belong to the transactional id, usually because that has expired."""

    code = "INVALID_PRODUCER_ID_MAPPING"


class UnstableOffsetCommitError(TransactionError):
    """An open transaction has a pending offset for one of the partitions."""

    code = "UNSTABLE_OFFSET_COMMIT"
    retriable = True


class TransactionAbortedError(TransactionError):
    """The transaction cannot commit: it has timed out, an operator has aborted it, or a rebalance
    has taken away partitions whose records it processed."""

    code = "TRANSACTION_ABORTED"
    abortable = True
