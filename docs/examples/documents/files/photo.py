"""Make a thumbnail of a photo.

The thumbnail is a JPEG, so a PNG loses its transparency.
"""

from io import BytesIO

from PIL import Image, ImageOps

from claim_check import InvalidPayload, Message

IMAGE_ERRORS = (OSError, SyntaxError, ValueError, Image.DecompressionBombError)


def thumbnail(message: Message) -> bytes:
    photo = BytesIO(message.read())
    output = BytesIO()
    try:
        with Image.open(photo, formats=["JPEG", "PNG"]) as original:
            is_16_bit = original.mode == "I;16"  # convert() alone would turn its grays white
            image = original.point(lambda gray: gray / 256).convert("L") if is_16_bit else original
            image.thumbnail((256, 256))
            ImageOps.exif_transpose(image).convert("RGB").save(output, "JPEG")
    except IMAGE_ERRORS as error:
        raise InvalidPayload("not a readable JPEG or PNG") from error
    return output.getvalue()
