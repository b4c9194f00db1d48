"""What the libraries of a handler need between messages. No other part of the consumer patches another library."""
