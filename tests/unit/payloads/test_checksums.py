"""The checksums of S3, against their published check values and against each other."""

import pytest
from awscrt.checksums import crc32, crc32c, crc64nvme
from hypothesis import given
from hypothesis import strategies as st

from claim_check.payloads.checksums import ALGORITHMS, Algorithm, running

CHECK_VALUES: dict[Algorithm, str] = {  # of "123456789", as the catalogue of CRC algorithms has them
    "CRC32": "cbf43926",
    "CRC32C": "e3069283",
    "CRC64NVME": "ae8b14860a799888",
    "MD5": "25f9e794323b453885f5181f1b624d0b",
    "SHA1": "f7c3bc1d808e04732adf679965ccc34ca7ae3441",
    "SHA256": "15e2b0d3c33891ebb0f1ef609ec419420c20e320ce94c65fbc8c3312448eb225",
    "SHA512": "d9e6762dd1c8eaf6d61b3c6192fc408d4d6d5f1176d0c29169bc24e71c3f274a"
    "d27fcd5811b313d681f7e55ec02d73d499c95455b6b5bb503acf574fba8ffe85",
}


@pytest.mark.parametrize("algorithm", sorted({*ALGORITHMS, *CHECK_VALUES}))
def test_each_algorithm_matches_its_published_check_value(algorithm: Algorithm) -> None:
    for cut in range(10):
        value = running(algorithm)
        value.update(b"123456789"[:cut])
        value.update(b"123456789"[cut:])
        assert value.digest().hex() == CHECK_VALUES[algorithm]


@pytest.mark.parametrize("algorithm, reference", [("CRC32", crc32), ("CRC32C", crc32c), ("CRC64NVME", crc64nvme)])
@given(st.binary(max_size=3000), st.integers(0, 3000))
def test_each_crc_matches_that_of_aws_wherever_the_content_is_cut(algorithm, reference, content, cut):
    ours = running(algorithm)
    for piece in (content[:cut], b"", content[cut:]):
        ours.update(piece)
    assert int.from_bytes(ours.digest(), "big") == reference(content)
