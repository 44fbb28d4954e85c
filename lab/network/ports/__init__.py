"""Lets the user reach the ports of members in namespaces, and keeps other users and web pages out.

Start with `forwarding`.
"""
