"""Commands, options, JSON keys and variables of earlier versions. The help and the reference omit them."""
