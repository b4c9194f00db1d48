"""Support for libraries that handlers use, such as ORMs. No other part of the consumer patches another library."""
