"""Lets nova-compute take images from the Quarry gateway of its host. README.md describes how.

Nova up to Ussuri loads `transfer`, later releases load `seam`. Both call `fetch.fetch_image`. If that fails, Nova
downloads the image from Glance as usual.
"""
