"""Python loads this before each OpenStack service of a test."""
import gc

# While a service imports its modules, the usual threshold of 700 objects causes hundreds of useless collections.
gc.set_threshold(200_000)
