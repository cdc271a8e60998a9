"""Code that the SDK shares with the server and the command line.

Applications must not import it, because it can change in any release. The rest of Millstream may
import only this package and the SDK's public API.
"""
