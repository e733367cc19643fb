"""Lets nova-compute download images from the local Quarry gateway. See README.md for setup.

Ussuri and earlier load `transfer`, and later Nova releases load `seam`. Both call `fetch.fetch_image`, and Nova falls
back to downloading from Glance if that call fails.
"""
