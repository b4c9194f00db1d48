"""Which objects a tenant's messages may point to. The consumer checks that, and IAM can enforce it too."""
