"""Loaded by Python at the startup of every OpenStack service that the tests run."""
import gc

# The default threshold of 700 objects triggers hundreds of needless garbage collections during module imports.
gc.set_threshold(200_000)
