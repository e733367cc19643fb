"""Reads the version from Quarry's package.json. All other metadata is in setup.cfg."""

import json
import pathlib

import setuptools

manifest = pathlib.Path(__file__).resolve().parent / ".." / ".." / "package.json"
# pip before 21.3 builds from a copy of this directory alone, where package.json is not available.
setuptools.setup(version=json.loads(manifest.read_text("utf-8"))["version"] if manifest.exists() else "0+unknown")
