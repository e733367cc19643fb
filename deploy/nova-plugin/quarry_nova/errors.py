class QuarryError(Exception):
    """Raised when Quarry cannot provide an image. The message never contains a token."""
