"""The path at which controllerd 0.10.0 runs the import check. Delete this package after the next release."""
