"""The archive's metrics, health rules and usage figures. Every broker imports these, except for
``expired_records``, so they import no object store.
"""
