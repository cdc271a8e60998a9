"""Receives lines of text or JSON over plain HTTP."""
