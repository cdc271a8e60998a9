"""Sends notifications to their destinations. ``payloads.kinds`` lists the kinds."""
