"""Lets a follower copy the files that its leader has sealed, instead of sealing the records itself.

The leader's ``servicer`` describes and reads its files, and a follower's ``downloads`` fetches
them. A follower that has the records compares them with the copy (``mirror``, which follows
``rules``). A replica that lacks them appends the copy to its log (``catch_up``).
"""
